// Precedes every page and route.
import { type NextRequest, NextResponse } from "next/server";

/** A page of another site can reach this server by pointing its own name at 127.0.0.1, but it cannot change `Host`. */
const LOCAL_HOST = /^(127\.0\.0\.1|localhost)(:\d+)?$/;
const SESSION_SECONDS = 365 * 86_400;

export function proxy(request: NextRequest): Response {
  // Remove this check once `chatsOfUser()` authenticates.
  if (!LOCAL_HOST.test(request.headers.get("host") ?? "")) return new Response("Unknown host.", { status: 403 });
  if (request.cookies.get("session")?.value) return NextResponse.next();

  // The session begins with the page. If the routes began it, the page's concurrent requests would get several.
  const secret = crypto.randomUUID();
  request.cookies.set("session", secret);
  const response = NextResponse.next({ request });
  response.cookies.set("session", secret, { httpOnly: true, sameSite: "lax", maxAge: SESSION_SECONDS });
  return response;
}
