// Begins a new chat.
import { redirect } from "next/navigation";
import { connection } from "next/server";

export default async function Page() {
  // Otherwise the build would choose one id for all requests.
  await connection();
  redirect(`/${crypto.randomUUID()}`);
}
