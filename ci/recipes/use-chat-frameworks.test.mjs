// The result of `loadChat()` in the hooks of React and Vue.
import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { JSDOM } from "jsdom";

import { AgentApplication } from "./use-chat-agent.mjs";
import { shownOf, shows, TOGETHER, until } from "./use-chat-application.mjs";

const { window } = new JSDOM("", { url: "http://application.invalid/", pretendToBeVisual: true });
// The frameworks look for these when they are imported.
Object.assign(globalThis, { window, document: window.document });
const { useChat } = await import("@ai-sdk/react");
const { useChat: useVueChat } = await import("@ai-sdk/vue");
const { createElement, StrictMode, useEffect } = await import("react");
const { createRoot } = await import("react-dom/client");
const { createMemoryRouter, RouterProvider, useLoaderData } = await import("react-router");
const { effectScope, reactive } = await import("vue");

describe("useChat of a framework", TOGETHER, () => {
  it("follows the loader of React Router from chat to chat", async (test) => {
    const chats = { a: new AgentApplication(test), b: new AgentApplication(test) };
    await chats.b.ask("in b");
    let hook;
    function Conversation() {
      const loaded = useLoaderData();
      const chat = useChat({ ...loaded, resume: true });
      const { setMessages, resumeStream } = chat;
      useEffect(() => void (hook = chat));
      useEffect(() => loaded.transport.connect({ setMessages, resumeStream }), [loaded, setMessages, resumeStream]);
      return shownOf(chat.messages).map((text, key) => createElement("p", { key }, text));
    }
    const loader = ({ params, request }) => chats[params.chat].load({ signal: request.signal });
    const routes = [{ path: "/:chat", loader, Component: Conversation, HydrateFallback: () => null }];
    const router = createMemoryRouter(routes, { initialEntries: ["/a"] });
    const container = window.document.createElement("main");
    const root = createRoot(container);
    const shown = () => [...container.children].map(({ textContent }) => textContent);
    root.render(createElement(StrictMode, null, createElement(RouterProvider, { router })));
    try {
      await until(() => hook);
      void hook.sendMessage({ text: "hang" });
      await shows(shown, "hang", "A1");

      await router.navigate("/b");
      await shows(shown, "in b", "A1[complete]");
      await until(() => shownOf(hook.messages)[0] === "in b");
      await hook.sendMessage({ text: "again" });
      await shows(shown, "in b", "A1[complete]", "again", "A2[complete]");

      await router.navigate("/a");
      await shows(shown, "hang", "A1");
      await router.revalidate();
      chats.a.agent.release();
      await shows(shown, "hang", "A1[complete]");
      await chats.a.ask("elsewhere");
      await shows(shown, "hang", "A1[complete]", "elsewhere", "A2[complete]");
      assert.deepEqual((await chats.b.chat.read()).map(({ prompt }) => prompt), ["in b", "again"]);
    } finally {
      root.unmount();
    }
  });

  it("works in Vue behind reactive()", async (test) => {
    const application = new AgentApplication(test);
    await application.ask("a", "pay>hang");
    application.routeOptions.last = 1;
    const loaded = reactive(await application.load());
    const scope = effectScope();
    const { messages, resumeStream, ...chat } = scope.run(() => useVueChat(loaded));
    const shown = () => shownOf(messages.value);
    const disconnect = loaded.transport.connect({ setMessages: (all) => void (messages.value = all), resumeStream });
    try {
      await resumeStream();
      assert.ok(loaded.transport.hasOlder());
      messages.value = [...(await loaded.transport.loadOlder()), ...messages.value];
      await chat.addToolApprovalResponse({ id: messages.value[3].parts[1].approval.id, approved: true });
      const sent = chat.sendMessage();
      await shows(shown, "a", "A1[complete]", "pay>hang", "[paid][complete]A3");
      await loaded.transport.stop();
      await sent;
      await shows(shown, "a", "A1[complete]", "pay>hang", "[paid][complete]A3[cancelled]");
      await chat.regenerate({ messageId: messages.value[1].id });
      await shows(shown, "a", "A4[complete]");
      await loaded.transport.delete();
      await shows(shown);
    } finally {
      disconnect();
      scope.stop();
    }
  });
});
