// All chats of the user.
import type { NextRequest } from "next/server";

import { holdfast } from "../../../holdfast.ts";
import { chatsOfUser } from "../user.ts";

export interface ChatList {
  chats: { id: string; title: string }[];
  /** The `after` of the next page, if there is one. */
  next?: string;
}

const PAGE_SIZE = 20;

export async function GET({ nextUrl }: NextRequest): Promise<Response> {
  const name = await chatsOfUser();
  // The additional chat shows whether another page follows.
  const listed = await holdfast.chats(name).list({ limit: PAGE_SIZE + 1, after: nextUrl.searchParams.get("after") });
  const list: ChatList = {
    chats: listed.slice(0, PAGE_SIZE).map((chat) => ({ id: chat.name.slice(name.length + 1), title: chat.title })),
    next: listed.length > PAGE_SIZE ? listed[PAGE_SIZE - 1].cursor : undefined,
  };
  return Response.json(list, { headers: { "cache-control": "no-store" } });
}

export async function DELETE(): Promise<Response> {
  await holdfast.chats(await chatsOfUser()).delete();
  return new Response(null, { status: 204 });
}
