// Compares what a program has observed with what the cluster has stored. checker.test.mjs shows a history.
import { violationsOf } from "../checker.mjs";
import { ANSWER_PROPERTIES } from "./properties/answers.mjs";
import { CALL_PROPERTIES } from "./properties/calls.mjs";
import { CHAT_PROPERTIES } from "./properties/chats.mjs";
import { MODEL_PROPERTIES } from "./properties/models.mjs";
import { ROOM_PROPERTIES } from "./properties/rooms.mjs";

export const PROPERTIES = {
  ...CALL_PROPERTIES, ...ROOM_PROPERTIES, ...ANSWER_PROPERTIES, ...CHAT_PROPERTIES, ...MODEL_PROPERTIES,
};

export const check = (history) => violationsOf(PROPERTIES, history);
export const checkCalls = (history) => violationsOf(CALL_PROPERTIES, history);
