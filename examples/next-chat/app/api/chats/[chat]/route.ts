// All requests of one chat. Its name contains the user, so no user can reach the chat of another.
import { serveChat } from "@holdfast/client/ai-sdk";

import { holdfast } from "../../../../holdfast.mjs";
import { signedInUser } from "../../../user";

/** A page of another site can reach this server by pointing its own name at 127.0.0.1, but it cannot change `Host`. */
const LOCAL_HOST = /^(127\.0\.0\.1|localhost)(:\d+)?$/;

async function handle(request: Request, { params }: { params: Promise<{ chat: string }> }): Promise<Response> {
  // Remove this check once `signedInUser()` authenticates.
  if (!LOCAL_HOST.test(request.headers.get("host") ?? "")) return new Response("Unknown host.", { status: 403 });
  const { chat } = await params;
  if (!/^[0-9a-f-]{36}$/.test(chat)) return new Response("There is no such chat.", { status: 404 });
  return serveChat(holdfast, `next-chats/${await signedInUser()}/${chat}`, request);
}

export { handle as GET, handle as PUT };
