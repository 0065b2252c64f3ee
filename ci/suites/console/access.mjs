// Checks of the sign-in page, and of what each token is offered.
/* global document, location */
import assert from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { join } from "node:path";

import { Server } from "./client.mjs";
import { button, eventually, link, Node, picture, program, shows, signIn, TEXT } from "./harness.mjs";
import { Program } from "./programs.mjs";

const ACTIONS = /^(New|Append|Close|Delete)/;

/** @param {Node} lane */
export async function tokens(lane) {
  const rules = join(lane.folder, "access.toml");
  const token = async (command) =>
    (await new Program(`'${program}' token ${command} --file '${rules}'`, lane.folder, process.env).succeeds()).trim();
  const all = await token("create all --rights read,append,create,delete,metrics");
  const reader = await token("create reader --rights read --on chat");
  const ann = await token("create ann --rights read,append --stream inbox/ann --on users/ann --on 'teams/red-*'");
  const node = new Node(await Server.create("tokens", { "access.rules": rules }));
  await node.start();
  const create = (path) => node.call("PUT", `/v1/stream/${path}`, "hello\n", { ...TEXT, authorization: `Bearer ${all}` });
  const ofAnn = ["inbox/ann", "teams/red-1", "users/ann", "users/ann/notes"];
  await Promise.all([...ofAnn, "chat/room", "private/room", "inbox/anna", "teams/blue-1", "users/anna/notes"].map(create));

  const page = await lane.open("#/stream/chat/room", { node, expected: /status of (401|403|429)/ });
  const offers = async (...names) => assert.deepEqual(await page.getByRole("button", { name: ACTIONS }).allInnerTexts(), names);
  const lists = (...paths) => eventually(async () => String(await page.locator("tbody a").allTextContents()) === String(paths));
  // Until the node responds, the page must show neither the former content nor a form that the response would replace.
  const signOut = async () => {
    let respond;
    const delay = new Promise((done) => (respond = done));
    await page.route("**/cluster/permissions", (route) => delay.then(() => route.continue()));
    await button(page, "Sign out").click();
    assert.deepEqual(await page.locator("main, #account").allTextContents(), ["", ""]);
    respond();
    await page.unrouteAll({ behavior: "wait" });
  };
  await shows(page, "h1", "Sign in");
  await picture(page, "sign-in");
  await signIn(page, "with blanks");
  await shows(page, "main", "Invalid token: it must consist of");
  await signIn(page, "hf_unknown");
  await shows(page, "main", "Unknown token");
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);

  await signIn(page, reader);
  await shows(page, ".content", "hello");
  await shows(page, "#account", /reader\s+read-only/);
  await offers();
  assert.deepEqual(await page.getByRole("navigation").getByRole("link").allInnerTexts(), ["Streams"]);
  await picture(page, "read-only");
  await page.goto(`${node.url}/#/stream/private/room`);
  await shows(page, "main", "Access denied. Missing permission: read:=private/room");
  for (const section of ["subscriptions", "cluster", "rates"]) {
    await page.goto(`${node.url}/#/${section}`);
    await shows(page, "main", "This page requires the permission metrics.");
  }
  await link(page, "Streams").click();
  await page.reload();
  await lists("chat/room");
  await offers();
  // The token is in the storage of this tab, and nowhere else.
  const places = await page.evaluate(() =>
    JSON.stringify([location.href, document.documentElement.outerHTML, document.cookie, { ...localStorage }]));
  assert(!places.includes(reader), "the page reveals the token");
  assert(JSON.stringify(await page.evaluate(() => ({ ...sessionStorage }))).includes(reader));
  await signOut();
  await shows(page, "h1", "Sign in");
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);

  await signIn(page, ann);
  await lists(...ofAnn);
  await link(page, "inbox/ann").click();
  await shows(page, ".content", "hello");
  await offers("Append", "Close stream");
  await page.getByLabel("Append text").fill("a draft");
  await token("revoke ann");
  await shows(page, "main", /Sign in[^]*Unknown token/);
  await signOut();
  await signIn(page, all);
  await shows(page, ".content", "hello");
  assert.equal(await page.getByLabel("Append text").inputValue(), "a draft");
  await offers("Append", "Close stream", "Delete stream");
  assert.deepEqual(await page.locator("button.danger").allInnerTexts(), ["Close stream", "Delete stream"]);
  await link(page, "Rates").click();
  await shows(page, "main", "Live readers");
  await link(page, "Cluster").click();
  await shows(page, "main", "Healthy");

  // Everybody may read now, and the bucket "full" takes one stream.
  appendFileSync(rules, '[anonymous]\non = "all"\nrights = ["read"]\n[[bucket]]\nname = "full"\nstreams = 1\n');
  await eventually(async () => (await fetch(`http://${node.address}/cluster/buckets`)).ok);
  await create("full/first");
  await signOut();
  await shows(page, "#account", "Sign in");
  await page.goto(`${node.url}/#/bucket/full`);
  await shows(page, "tbody", "first");
  await offers();
  await link(page, "Sign in").click();
  await signIn(page, all);
  await shows(page, "h1", "full");
  await button(page, "New stream").click();
  await page.getByLabel("Name", { exact: true }).fill("second");
  await button(page, "Create stream").click();
  await shows(page, page.getByRole("dialog"), /quota of 1 streams? is full/);
}
