// All requests of one chat. Its name contains the user, so no user can reach the chat of another.
import { serveChat } from "@holdfast/client/ai-sdk";

import { holdfast } from "../../../../holdfast.mjs";
import { signedInUser } from "../../../user";

async function handle(request: Request, { params }: { params: Promise<{ chat: string }> }): Promise<Response> {
  const { chat } = await params;
  if (!/^[0-9a-f-]{36}$/.test(chat)) return new Response("There is no such chat.", { status: 404 });
  return serveChat(holdfast, `next-chats/${await signedInUser()}/${chat}`, request);
}

export { handle as GET, handle as PUT };
