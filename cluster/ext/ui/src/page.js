// Keeps a page current, and adds forms that change keys, instances, nodes and traffic rules. Pages are readable without it.

const at = document.documentElement.dataset.at;
// The browser sends the login to the page's own paths alone.
const api = `${at}~/v1`;
const main = document.getElementById("main");
const state = document.getElementById("state");
const done = document.getElementById("done");
// The page may come from a server of an earlier version, which has no such element.
const live = document.getElementById("live") ?? {};

// --- Live updates: the agent sends the pieces of the page that changed.

let source;
let pieces = [];
let lastUpdate = Date.now();

function follow() {
  source?.close();
  source = new EventSource(`${at}live?path=${encodeURIComponent(location.pathname + location.search)}`);
  source.onmessage = ({ data }) => {
    const message = JSON.parse(data);
    if (typeof message === "string") return stale(message);
    pieces = message.flatMap((part) => (Array.isArray(part) ? pieces.slice(part[0], part[1]) : [part]));
    show(pieces.join(""));
    lastUpdate = Date.now();
    state.hidden = true;
    live.hidden = false;
  };
  source.onerror = () => {
    stale("the agent does not respond");
    // The browser reconnects by itself, except after an error response.
    if (source.readyState === EventSource.CLOSED) setTimeout(follow, 5000);
  };
}

function stale(reason) {
  state.textContent = `Not updated since ${new Date(lastUpdate).toLocaleTimeString()}: ${reason}.`;
  state.hidden = false;
  live.hidden = true;
}

function show(html) {
  const fresh = new DOMParser().parseFromString(`<main>${html}</main>`, "text/html").querySelector("main");
  const focused = document.activeElement;
  unlock(fresh);
  updateChildren(main, fresh);
  // An element that moves loses the focus.
  if (focused !== document.activeElement) focused.focus({ preventScroll: true });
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
  for (const gone of [...unpaired.values()].flat()) gone.remove();
  let position = old.firstChild;
  for (const [same, next] of pairs) {
    if (same && same === position) position = position.nextSibling;
    else old.insertBefore(same ?? next, position);
    if (same) update(same, next);
  }
}

function update(old, fresh) {
  if (old.dataset?.keep !== undefined || old.isEqualNode(fresh)) return;
  if (old.nodeType === Node.TEXT_NODE) return void (old.data = fresh.data);
  // Only the user opens and closes an element.
  const attributes = (element) => [...element.attributes].filter(({ name }) => name !== "open");
  for (const { name } of attributes(old)) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of attributes(fresh)) old.setAttribute(name, value);
  updateChildren(old, fresh);
}

// A page that responds to a form is not updated.
if (!("still" in document.documentElement.dataset)) {
  setInterval(() => {
    if (!document.hidden && Date.now() - lastUpdate > 40000) stale("the agent does not respond");
  }, 5000);
  // Browsers limit the connections to a host, so a hidden window closes its own.
  document.addEventListener("visibilitychange", () => (document.hidden ? source.close() : follow()));
  follow();
}

// --- Forms that need this script are hidden without it.

function unlock(parent) {
  for (const form of parent.querySelectorAll("form[data-keys], form[data-node], form[data-traffic]")) form.hidden = false;
}
unlock(main);

// In a narrow window the menu scrolls.
const current = document.querySelector("header nav [aria-current]");
current?.closest("nav").scrollTo({ left: current.getBoundingClientRect().left - innerWidth / 3 });

function create(name, properties, ...children) {
  const element = Object.assign(document.createElement(name), properties);
  element.append(...children);
  return element;
}

// Asks before a change, and resolves to whether the user wants it.
function confirmChange(question, effect, verb) {
  const buttons = [create("button", { autofocus: true }, "Cancel"), create("button", { value: "yes", className: "primary" }, verb)];
  const form = create("form", { method: "dialog" }, ...buttons);
  const dialog = create("dialog", { ariaLabel: question }, create("h2", {}, question), create("p", {}, effect), form);
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => {
      dialog.remove();
      resolve(dialog.returnValue === "yes");
    };
  });
}

// Other sites cannot set this header.
const ask = (url, method, body) => fetch(url, { method, body, headers: { "X-Usher": "page" } });

// --- Login: behind a proxy that replaces `Host`, the agent cannot tell a plain form of this page from another site's.

document.addEventListener("submit", async (event) => {
  const form = event.target;
  if (form.method !== "post") return;
  event.preventDefault();
  try {
    const answer = await ask(form.action, "POST", new URLSearchParams(new FormData(form)));
    if (answer.redirected) return location.assign(answer.url);
    const text = await answer.text();
    const problem = new DOMParser().parseFromString(text, "text/html").querySelector("[role=alert]");
    report(problem?.textContent ?? text);
  } catch {
    report("Failed: the agent does not respond.");
  }
  done.hidden = false;
});

// --- Keys: a change is saved only if the key has not changed since the page was loaded.

async function newest(url) {
  const answer = await ask(url, "GET");
  return answer.ok ? (await answer.json())[0] : undefined;
}

document.addEventListener("submit", async (event) => {
  const form = event.target;
  if (!form.dataset.keys) return;
  event.preventDefault();
  const say = (text) => (form.querySelector("[role=status]").textContent = text);
  const removes = event.submitter?.name === "remove";
  const name = form.elements.key.value;
  if (removes && !(await confirmChange(`Remove the key ${name}?`, "Its value cannot be restored.", "Remove"))) return;
  const url = `${api}/kv/${encodeURIComponent(name)}?dc=${encodeURIComponent(form.dataset.dc)}`;
  const index = form.dataset.index;
  // A text field has only LF as line end. If the value had CRLF, restore it.
  const typed = form.elements.value.value;
  const value = "windows" in form.dataset ? typed.replaceAll("\n", "\r\n") : typed;
  try {
    const answer = removes
      ? await ask(`${url}&cas=${index}`, "DELETE")
      : await ask(`${url}&cas=${index}&flags=${form.dataset.flags}`, "PUT", value);
    const text = await answer.text();
    if (!answer.ok) return say(`Failed: ${text}`);
    const pair = await newest(url);
    if (text.trim() === "true") {
      const folder = name.slice(0, name.lastIndexOf("/") + 1);
      if (removes) return location.assign(form.dataset.keys + encodeURIComponent(folder));
      if (index === "0") return location.assign(form.dataset.keys + encodeURIComponent(name));
      form.dataset.index = pair.ModifyIndex;
      return say("Saved.");
    }
    if (index === "0") return say("This key already exists.");
    if (!pair) {
      form.dataset.index = 0;
      return say("This key has been removed in the meantime. Press again to create it.");
    }
    form.dataset.index = pair.ModifyIndex;
    say("This key has been changed in the meantime: the page shows its current value. Press again to replace it.");
  } catch {
    say("Failed: the agent does not respond.");
  }
});

// --- Instances and nodes: the agent that registered them makes the change; then all agents are checked for its effect.

// Shows which agents return the instance in DNS answers, until all do so as expected.
async function showEffect(instance, isReturned) {
  for (let tries = 40; tries > 0; tries -= 1) {
    const { With, Without, Silent } = await (await ask(`${api}/internal/ui/answering?${new URLSearchParams(instance)}`, "GET")).json();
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

function report(text) {
  done.replaceChildren(create("span", {}, text), create("button", { onclick: () => (done.hidden = true) }, "Close"));
}

document.addEventListener("submit", async (event) => {
  const { dc = "", node, service, id, effect } = event.target.dataset;
  if (node === undefined) return;
  event.preventDefault();
  const { value } = event.submitter;
  const target = id ? `${id} on ${node}` : `node ${node}`;
  if (value === "maintain" && !(await confirmChange(`Put ${target} into maintenance?`, effect, "Start maintenance"))) return;
  if (value === "drain" && !(await confirmChange(`Drain ${target}?`, effect, "Drain"))) return;
  if (value === "remove" && !(await confirmChange(`Remove ${target}?`, effect, "Remove"))) return;
  const action = { Node: node, ServiceID: id, Do: value, Reason: "set on the web page" };
  report(`Changing ${target} …`);
  done.hidden = false;
  try {
    const answer = await ask(`${api}/internal/ui/order?${new URLSearchParams({ dc })}`, "PUT", JSON.stringify(action));
    if (!answer.ok) return report(`Failed: ${await answer.text()}`);
    if (!id) return report(`The agent of ${node} was told to ${value === "resume" ? "end" : "start"} its maintenance.`);
    await showEffect({ service, node, id }, ["resume", "undrain"].includes(value));
  } catch {
    report("Failed: the agent does not respond.");
  }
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
  done.hidden = false;
  const { dc, traffic } = form.dataset;
  const url = `${api}/catalog/traffic/${encodeURIComponent(traffic)}?${new URLSearchParams({ dc })}`;
  try {
    const answer = await ask(url, method, JSON.stringify(rule));
    if (!answer.ok) return report(`Failed: ${await answer.text()}`);
    // Fields follow live updates only while they have no typed text.
    form.reset();
    report(`${rule ? "The rule is set" : "The shares are removed"}. ${answer.headers.get("X-Usher-Warning") ?? ""}`);
  } catch {
    report("Failed: the agent does not respond.");
  }
}

document.addEventListener("submit", async (event) => {
  const form = event.target;
  const service = form.dataset.traffic;
  if (service === undefined) return;
  event.preventDefault();
  if (event.submitter?.name === "remove") {
    const effect = "Versions with a share of 0 get traffic again, unless the rule of a prefix applies.";
    if (await confirmChange(`Remove the shares of ${service}?`, effect, "Remove")) await changeRule(form, "DELETE");
    return;
  }
  const rule = readRule(form.elements);
  if (!rule) {
    done.hidden = false;
    return report("Give tags with whole percentages, such as v2=10.");
  }
  if (await confirmChange(`Set the traffic rule of ${service}?`, describeRule(rule), "Set")) await changeRule(form, "PUT", rule);
});
