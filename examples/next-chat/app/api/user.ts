// Replace this with your sign-in. Here, each browser is an anonymous user with the secret cookie of proxy.ts.
import { createHash } from "node:crypto";
import { cookies } from "next/headers";

/** The name below which the user's chats are. All routes derive their names from it, so none reaches another user. */
export async function chatsOfUser(): Promise<string> {
  const secret = (await cookies()).get("session")?.value;
  if (!secret) throw new Error("the request has no session; proxy.ts must precede this route");
  return `next-chats/${createHash("sha256").update(secret).digest("hex")}`;
}
