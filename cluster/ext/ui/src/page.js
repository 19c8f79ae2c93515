// Keeps a page current, and adds forms that change keys, instances, nodes and traffic rules. Pages are readable without it.

const at = document.documentElement.dataset.at;
// The browser sends the login to the page's own paths alone.
const api = `${at}~/v1`;
const header = document.querySelector("header");
const main = document.getElementById("main");
const state = document.getElementById("state");
const done = document.getElementById("done");
// A page that responds to a form is not updated.
const isStill = "still" in document.documentElement.dataset;
// The forms that need this script are hidden without it.
const SCRIPTED = "form[data-edits], form[data-removes], form[data-node], form[data-traffic]";

// --- Live updates: the agent sends the pieces of the page that changed, and says when the page is behind.

// Three times the interval at which the agent sends messages.
const MAX_SILENCE = 6000;

let source;
let pieces = [];
let lastMessage = Date.now();
let lastUpdate = Date.now();
let behind;
let hasFailed = false;

function follow() {
  source?.close();
  if (isStill || document.hidden) return;
  lastMessage = Date.now();
  source = new EventSource(`${at}live?path=${encodeURIComponent(location.pathname + location.search)}`);
  source.onmessage = ({ data }) => {
    const message = JSON.parse(data);
    lastMessage = Date.now();
    if (message.parts) {
      pieces = message.parts.flatMap((part) => (Array.isArray(part) ? pieces.slice(part[0], part[1]) : [part]));
      show(parse(pieces.join("")));
    }
    if (message.parts || !message.behind) lastUpdate = lastMessage;
    setBehind(message.behind);
  };
  source.onerror = () => setBehind(behind ?? "the agent does not respond");
}

function setBehind(reason) {
  behind = hasFailed ? "its script has failed. Reload the page" : reason;
  const text = behind ? `Not updated since ${new Date(lastUpdate).toLocaleTimeString()}: ${behind}.` : "";
  // A screen reader repeats a text that is set again.
  if (state.textContent !== text) state.textContent = text;
  state.hidden = !behind;
  document.getElementById("live").hidden = Boolean(behind || main.querySelector("[data-behind]"));
}

for (const kind of ["error", "unhandledrejection"]) {
  addEventListener(kind, () => {
    hasFailed = true;
    setBehind();
  });
}

const parse = (html) => new DOMParser().parseFromString(html, "text/html");

function show(page) {
  // A dialog may show what only the ended login could read.
  const hasLoginEnded = !page.querySelector("main") || (page.querySelector(".login") && !main.querySelector(".login"));
  if (hasLoginEnded) document.querySelector("dialog")?.close();
  const focused = document.activeElement;
  for (const form of page.querySelectorAll(SCRIPTED)) form.hidden = false;
  if (page.querySelector("header")) update(header, page.querySelector("header"));
  updateChildren(main, page.querySelector("main") ?? page.body);
  // An element that moves loses the focus.
  if (focused !== document.activeElement) focused.focus({ preventScroll: true });
}

// Whether a node is a form of the page with text that is not sent yet.
function hasTypedText(node) {
  const isTyped = (field) => "defaultValue" in field && field.value !== field.defaultValue;
  return node.nodeName === "FORM" && node.parentNode === main && [...node.elements].some(isTyped);
}

// Identifies a node among its siblings across versions of a page. Siblings with the same identity are paired in order.
const identity = (node) => `${node.nodeName} ${node.dataset?.key ?? node.getAttribute?.("class") ?? ""}`;

// Makes the children of `old` equal to those of `fresh`. Those that both have stay, and with them selections, typed
// text and open elements.
function updateChildren(old, fresh) {
  const unpaired = new Map();
  for (const child of [...old.childNodes].reverse()) {
    const name = identity(child);
    if (!unpaired.has(name)) unpaired.set(name, []);
    unpaired.get(name).push(child);
  }
  const pairs = [...fresh.childNodes].map((next) => [unpaired.get(identity(next))?.pop(), next]);
  // The fields of a form hide its members of the same name, such as `remove`.
  for (const gone of [...unpaired.values()].flat()) if (!hasTypedText(gone)) old.removeChild(gone);
  let position = old.firstChild;
  for (const [same, next] of pairs) {
    if (same && same === position) position = position.nextSibling;
    else old.insertBefore(same ?? next, position);
    if (same) update(same, next);
  }
}

function update(old, fresh) {
  if (old.dataset?.edits !== undefined) return updateEditor(old, fresh);
  if (old.dataset?.keep !== undefined || old.isEqualNode(fresh)) return;
  if (old.nodeType === Node.TEXT_NODE) return void (old.data = fresh.data);
  if (old.id === "live") return;
  // Only the user opens and closes an element.
  const attributes = (element) => [...element.attributes].filter(({ name }) => name !== "open");
  for (const { name } of attributes(old)) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of attributes(fresh)) old.setAttribute(name, value);
  updateChildren(old, fresh);
}

setInterval(() => {
  if (isStill || document.hidden || Date.now() - lastMessage < MAX_SILENCE) return;
  setBehind(behind ?? "the agent does not respond");
  follow();
}, 1000);
// Browsers limit the connections to a host, so a hidden window closes its own.
document.addEventListener("visibilitychange", () => {
  document.getElementById("live").hidden = true;
  follow();
});
follow();

// --- Dialogs and requests

for (const form of main.querySelectorAll(SCRIPTED)) form.hidden = false;

// In a narrow window the menu scrolls.
const current = document.querySelector("header nav [aria-current]");
current?.closest("nav").scrollTo({ left: current.getBoundingClientRect().left - innerWidth / 3 });

function create(name, properties, ...children) {
  const element = Object.assign(document.createElement(name), properties);
  element.append(...children);
  return element;
}

// Asks before a change, and resolves to whether the user wants it. The second click of a double click is no answer.
function confirmChange(question, effect, verb, ...details) {
  const onclick = (event) => event.detail < 2;
  const buttons = [create("button", { autofocus: true, onclick }, "Cancel"), create("button", { value: "yes", className: "primary", onclick }, verb)];
  const form = create("form", { method: "dialog" }, ...buttons);
  const dialog = create("dialog", { ariaLabel: question }, create("h2", {}, question), create("p", {}, effect), ...details, form);
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => {
      dialog.remove();
      resolve(dialog.returnValue === "yes");
    };
  });
}

function report(text) {
  done.replaceChildren(create("span", {}, text), create("button", { onclick: () => (done.hidden = true) }, "Close"));
  done.hidden = false;
}

// A request that has failed, which is no error of this script.
class Failure extends Error {}

// Resolves to the response with its text, whatever its status. Other sites cannot set the header.
async function request(url, method = "GET", body = undefined) {
  try {
    const response = await fetch(url, { method, body, headers: { "X-Usher": "page" }, signal: AbortSignal.timeout(30000) });
    return { response, text: await response.text() };
  } catch {
    throw new Failure("the agent does not respond.");
  }
}

async function ask(path, parameters, method, body) {
  const { response, text } = await request(`${api}/${path}?${new URLSearchParams(parameters)}`, method, body);
  if (!response.ok) throw new Failure(text || `the agent responds with status ${response.status}.`);
  return { headers: response.headers, value: text && JSON.parse(text) };
}

// Shows the current version of this page, also without the stream, and resolves to a copy of it.
async function refresh() {
  const { response, text } = await request(location.href);
  if (response.redirected || !parse(text).querySelector("main")) throw new Failure("the servers do not respond.");
  show(parse(text));
  return parse(text);
}

// A name as one segment of a path, as in the agent's links.
const segment = (name) => (/^\.\.?$/.test(name) ? `=${name.replaceAll(".", "%2E")}` : encodeURIComponent(name.toWellFormed()));

function onSubmit(selector, handle) {
  document.addEventListener("submit", async (event) => {
    if (!event.target.matches(selector)) return;
    event.preventDefault();
    done.hidden = true;
    try {
      await handle(event.target, event.submitter);
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      report(`Failed: ${error.message}`);
    }
  });
}

// --- Logins: every window shows only what the present one may read.

const logins = new BroadcastChannel("logins");

// Removes all but typed text, and gets the page again.
function startOver() {
  if (isStill) return;
  done.hidden = true;
  pieces = [];
  show(parse(""));
  follow();
}

logins.onmessage = startOver;
addEventListener("pageshow", ({ persisted }) => persisted && startOver());

// Behind a proxy that replaces `Host`, the agent cannot tell a plain form of this page from another site's.
onSubmit("form[method=post]", async (form) => {
  const fields = new URLSearchParams(new FormData(form));
  const { response, text } = await request(form.action, "POST", fields);
  if (!response.redirected) return report(parse(text).querySelector("[role=alert]")?.textContent ?? text);
  logins.postMessage("changed");
  if (!isStill) return startOver();
  const returns = fields.has("token") && document.referrer.startsWith(location.origin + at) && document.referrer !== location.href;
  location.assign(returns ? document.referrer : response.url);
});

// --- Keys: a write replaces only the version that its user has seen.

const say = (editor, text) => (editor.querySelector("[role=status]").textContent = text);

// An editor takes a newer index only together with its value: if it has that value already, or if nothing is typed.
function updateEditor(editor, fresh) {
  if (Number(fresh.dataset.index) <= Number(editor.dataset.index)) return;
  const base = ({ dataset, elements }) => JSON.stringify([elements.value.defaultValue, dataset.flags, dataset.lineEnd]);
  if (base(editor) !== base(fresh)) {
    if (hasTypedText(editor)) return;
    editor.elements.value.defaultValue = fresh.elements.value.defaultValue;
    editor.reset();
    say(editor, "");
  }
  Object.assign(editor.dataset, fresh.dataset);
}

// Shows what somebody else has written, and resolves to its version if the user wants to replace it.
async function confirmReplacement() {
  const stored = (await refresh()).getElementById("stored");
  if (!stored) {
    const isWanted = await confirmChange("Create the key again?", "It has been removed in the meantime.", "Create");
    return isWanted && { index: 0 };
  }
  stored.removeAttribute("id");
  const { index, flags } = stored.dataset;
  const effect = "The key has been changed in the meantime. Saving replaces this:";
  return (await confirmChange("Replace the newer value?", effect, "Replace", stored)) && { index, flags };
}

async function saveKey(editor) {
  const { key, value } = editor.elements;
  const { dataset } = editor;
  const [name, typed] = [key ? segment(key.value) : dataset.edits, value.value];
  // A text field has only LF as line end.
  const body = dataset.lineEnd === "crlf" ? typed.replaceAll("\n", "\r\n") : typed;
  while (!(await ask(`kv/${name}`, { dc: dataset.dc, cas: dataset.index, flags: dataset.flags }, "PUT", body)).value) {
    if (key) return say(editor, "This key already exists.");
    const version = await confirmReplacement();
    if (!version) return say(editor, "Not saved.");
    Object.assign(dataset, version);
  }
  if (key) {
    editor.reset();
    return location.assign(dataset.then + name);
  }
  value.defaultValue = typed;
  // The refresh only brings the new index, so its failure is not that of the save.
  await refresh().catch((error) => error instanceof Failure || Promise.reject(error));
  say(editor, value.value === typed ? "Saved." : "");
}

let isSaving = false;

onSubmit("form[data-edits]", async (editor) => {
  if (isSaving) return;
  isSaving = true;
  say(editor, "");
  await saveKey(editor).finally(() => (isSaving = false));
});

document.addEventListener("input", ({ target: { form } }) => {
  if (!form?.matches("[data-edits]")) return;
  say(form, "");
  // It may have missed an update while it had typed text.
  if (pieces.length && !hasTypedText(form)) show(parse(pieces.join("")));
});
addEventListener("beforeunload", (event) => {
  if ([...main.querySelectorAll("form[data-edits]")].some(hasTypedText)) event.preventDefault();
});

onSubmit("form[data-removes]", async (form) => {
  const { removes, dc, index, question, effect, then } = form.dataset;
  if (!(await confirmChange(question, effect, "Remove"))) return;
  // A folder has no index that a request could name.
  const isAsShown = index || (await refresh()).querySelector("[data-removes]")?.dataset.effect === effect;
  if (!isAsShown || !(await ask(`kv/${removes}`, index ? { dc, cas: index } : { dc, recurse: "" }, "DELETE")).value) {
    await refresh();
    return report("Nothing was removed: it has been changed in the meantime.");
  }
  main.querySelector("form[data-edits]")?.reset();
  location.assign(then);
});

// --- Instances and nodes: the agent that registered them makes the change; then all agents are checked for its effect.

// Shows which agents return the instance in DNS answers, until all do so as expected.
async function showEffect(instance, isReturned) {
  for (let tries = 40; tries > 0; tries -= 1) {
    const { With, Without, Silent } = (await ask("internal/ui/answering", instance, "GET")).value;
    const [right, late] = isReturned ? [With, Without] : [Without, With];
    const [change, lag] = isReturned ? ["back in", "not yet returned by"] : ["out of", "still returned by"];
    const parts = [];
    if (right.length) parts.push(`${instance.id} is ${change} DNS on ${right.join(", ")}.`);
    if (late.length) parts.push(`${instance.id} is ${lag} ${late.join(", ")}.`);
    if (Silent.length) parts.push(`No response from ${Silent.join(", ")}.`);
    report(parts.join(" "));
    if (!late.length) return;
    await new Promise((resolve) => setTimeout(resolve, 250));
  }
}

onSubmit("form[data-node]", async (form, { value }) => {
  const { dc, node, service, id, effect } = form.dataset;
  const target = id ? `${id} on ${node}` : `node ${node}`;
  if (value === "maintain" && !(await confirmChange(`Put ${target} into maintenance?`, effect, "Start maintenance"))) return;
  if (value === "drain" && !(await confirmChange(`Drain ${target}?`, effect, "Drain"))) return;
  if (value === "remove" && !(await confirmChange(`Remove ${target}?`, effect, "Remove"))) return;
  const action = { Node: node, ServiceID: id, Do: value, Reason: "set on the web page" };
  report(`Changing ${target} …`);
  await ask("internal/ui/order", { dc }, "PUT", JSON.stringify(action));
  if (!id) return report(`The agent of ${node} was told to ${value === "resume" ? "end" : "start"} its maintenance.`);
  await showEffect({ service, node, id }, ["resume", "undrain"].includes(value));
});

// --- Traffic rules

// The rule in a form; undefined if its shares are not valid. A tag may itself contain spaces and `=`.
function readRule({ shares, addresses, time }) {
  const text = shares.value.trim();
  const parts = [...text.matchAll(/(.+?)\s*=\s*(\d+)\s*%?(?:[\s,]+|$)/gy)];
  if (parts.map(([part]) => part).join("") !== text) return undefined;
  const Shares = parts.map(([, Tag, percent]) => ({ Tag, Percent: Number(percent) }));
  return { Shares, Addresses: Number(addresses.value), For: time.value.trim() || null };
}

function describeRule({ Shares, For }) {
  const shares = Shares.map(({ Tag, Percent }) => `${Tag} gets ${Percent} %. `).join("");
  const end = For ? `The shares expire after ${For}, and then every version gets traffic again.` : "The rule does not expire.";
  return `${shares}${end} Clients of the HTTP API follow only shares of 0 and 100 %.`;
}

async function changeRule(form, method, rule) {
  report("Changing the rule …");
  const { dc, traffic } = form.dataset;
  const { headers } = await ask(`catalog/traffic/${segment(traffic)}`, { dc }, method, JSON.stringify(rule));
  // Fields follow live updates only while they have no typed text.
  form.reset();
  report(`${rule ? "The rule is set" : "The shares are removed"}. ${headers.get("X-Usher-Warning") ?? ""}`);
}

onSubmit("form[data-traffic]", async (form, button) => {
  const service = form.dataset.traffic;
  if (button?.name === "remove") {
    const effect = "Versions with a share of 0 get traffic again, unless the rule of a prefix applies.";
    if (await confirmChange(`Remove the shares of ${service}?`, effect, "Remove")) await changeRule(form, "DELETE");
    return;
  }
  const rule = readRule(form.elements);
  if (!rule) return report("Give tags with whole percentages, such as v2=10.");
  if (await confirmChange(`Set the traffic rule of ${service}?`, describeRule(rule), "Set")) await changeRule(form, "PUT", rule);
});
