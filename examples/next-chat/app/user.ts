// Replace this with your sign-in. Here, each browser is an anonymous user with a secret cookie.
import { createHash, randomUUID } from "node:crypto";
import { cookies } from "next/headers";

/** An id that is one segment of a stream's name. */
export async function signedInUser(): Promise<string> {
  const jar = await cookies();
  const secret = jar.get("session")?.value || randomUUID();
  jar.set("session", secret, { httpOnly: true, sameSite: "lax" });
  return createHash("sha256").update(secret).digest("hex");
}
