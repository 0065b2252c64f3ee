// One chat of the user.
import { HoldfastError } from "@holdfast/client";
import { serveChat } from "@holdfast/client/ai-sdk";
import { notFound } from "next/navigation";
import { z } from "zod";

import { holdfast } from "../../../../holdfast.ts";
import { chatsOfUser } from "../../user.ts";

interface Context {
  params: Promise<{ chat: string }>;
}

const Renaming = z.object({ title: z.string().trim().min(1).max(100) });

async function nameOf({ params }: Context): Promise<string> {
  const { chat } = await params;
  if (!/^[0-9a-f-]{36}$/.test(chat)) notFound();
  return `${await chatsOfUser()}/${chat}`;
}

/** All requests of the transport. */
async function serve(request: Request, context: Context): Promise<Response> {
  return serveChat(holdfast, await nameOf(context), request, { last: 20 });
}

export { serve as DELETE, serve as GET, serve as PUT };

export async function PATCH(request: Request, context: Context): Promise<Response> {
  const { data } = Renaming.safeParse(await request.json().catch(() => null));
  if (!data) return new Response("A title has 1 to 100 characters.", { status: 400 });
  try {
    await holdfast.chat(await nameOf(context)).rename(data.title);
  } catch (error) {
    if (error instanceof HoldfastError && error.status === 404) notFound();
    throw error;
  }
  return new Response(null, { status: 204 });
}
