// Follows the signed-in user's stream, and appends to it, with tokens from the backend.
import { Holdfast } from "@holdfast/client";

const element = (id) => document.getElementById(id);

async function grant() {
  const response = await fetch("/token", { method: "POST" });
  if (response.status === 401) return undefined;
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

function onSubmit(id, action) {
  element(id).addEventListener("submit", (event) => {
    event.preventDefault();
    element("result").textContent = "";
    action(event.target.elements).catch((error) => { element("result").textContent = error.message; });
  });
}

async function changeSession(path) {
  const response = await fetch(path, { method: "POST" });
  if (!response.ok) throw new Error(await response.text());
  location.reload();
}

async function showNotes({ user, server }) {
  const holdfast = new Holdfast({ urls: server, token: async () => (await grant())?.token });
  onSubmit("add", async ({ text }) => {
    await holdfast.stream(`users/${user}/notes`).append(JSON.stringify({ text: text.value }));
    text.value = "";
  });
  onSubmit("read-other", async ({ user: owner }) => {
    const response = await holdfast.stream(`users/${owner.value}/notes`).stream({ live: false });
    element("result").textContent = `Read ${(await response.json()).length} notes.`;
  });
  element("state").textContent = `Signed in as ${user}.`;
  element("signed-in").hidden = false;
  for await (const { type, messages } of holdfast.history(`users/${user}/notes`)) {
    if (type === "deleted") element("notes").replaceChildren();
    for (const { value } of messages) element("notes").append(Object.assign(document.createElement("li"), { textContent: value.text }));
  }
}

function showSignIn(error) {
  element("state").textContent = error && error.status !== 401 ? error.message : "Not signed in.";
  element("signed-in").hidden = true;
  element("sign-in").hidden = false;
}

onSubmit("sign-in", ({ user }) => changeSession(`/sign-in?user=${encodeURIComponent(user.value)}`));
onSubmit("sign-out", () => changeSession("/sign-out"));
grant().then((session) => (session ? showNotes(session) : showSignIn())).catch(showSignIn);
