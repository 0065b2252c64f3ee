// A model of OpenAI or of a compatible server if one is configured, and otherwise the mock.
import { createOpenAI } from "@ai-sdk/openai";
import type { LanguageModel } from "ai";

import { mock } from "./mock.ts";

const { OPENAI_BASE_URL, OPENAI_API_KEY, MODEL } = process.env;

function configuredModel(): LanguageModel {
  if (!MODEL || !(OPENAI_BASE_URL || OPENAI_API_KEY)) {
    console.log("Using the mock model. For a real one, set MODEL, and OPENAI_API_KEY or OPENAI_BASE_URL.");
    return mock;
  }
  // The provider requires a key, also for a local server that ignores it.
  return createOpenAI({ baseURL: OPENAI_BASE_URL, apiKey: OPENAI_API_KEY || "none" }).chat(MODEL);
}

export const model = configuredModel();
