// A route of the test build: four responses in turn, in the Edge runtime.
import { holdfast } from "../../../holdfast.ts";

export const runtime = "edge";

export async function POST(): Promise<Response> {
  const responses = [];
  for (let number = 1; number <= 4; number++) {
    const stream = `next-chats-answers/edge/${crypto.randomUUID()}`;
    const { closeReason } = await holdfast.respond(stream, ["Answer ", `${number}`]);
    responses.push({ stream, closeReason });
  }
  return Response.json({ runtime: process.env.NEXT_RUNTIME, responses });
}
