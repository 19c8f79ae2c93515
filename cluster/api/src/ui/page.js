// Keeps a page current, and adds forms that change keys, instances and nodes. Pages are readable without it.

const at = document.documentElement.dataset.at;
// The browser sends the login to the page's own paths alone.
const api = `${at}~/v1`;
const main = document.getElementById("main");
const state = document.getElementById("state");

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
}

function show(html) {
  const fresh = new DOMParser().parseFromString(`<main>${html}</main>`, "text/html").querySelector("main");
  updateChildren(main, fresh);
  unlock();
}

// Identifies an element across versions of a page.
function key(node) {
  return node.dataset?.key ?? (node.nodeName === "TR" ? node.querySelector(":scope > th")?.textContent : undefined);
}

// Replaces the children of `old` by those of `fresh`. Equal ones stay, and with them focus, selection and open elements.
function updateChildren(old, fresh) {
  const known = new Map([...old.children].filter(key).map((child) => [key(child), child]));
  let position = old.firstChild;
  for (const next of [...fresh.childNodes]) {
    const name = key(next);
    const same = name ? known.get(name) : position?.nodeName === next.nodeName && !key(position) ? position : undefined;
    if (!same) {
      old.insertBefore(next, position);
      continue;
    }
    if (same === position) position = position.nextSibling;
    else old.insertBefore(same, position);
    if (same.nodeType === Node.TEXT_NODE) {
      if (same.data !== next.data) same.data = next.data;
    } else if (same.dataset?.keep === undefined && !same.isEqualNode(next)) {
      // An element that the user has opened or closed stays so until its state changes.
      const follows = ({ name }) => name !== "open" || same.dataset.state !== next.dataset.state;
      const outdated = [...same.attributes].filter((attribute) => follows(attribute) && !next.hasAttribute(attribute.name));
      const current = [...next.attributes].filter(follows);
      for (const { name } of outdated) same.removeAttribute(name);
      for (const { name, value } of current) same.setAttribute(name, value);
      updateChildren(same, next);
    }
  }
  while (position) {
    const rest = position.nextSibling;
    position.remove();
    position = rest;
  }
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

function unlock() {
  for (const form of document.querySelectorAll("form[data-keys], form[data-node]")) form.hidden = false;
}
unlock();

// Other sites cannot set this header.
const ask = (url, method, body) => fetch(url, { method, body, headers: { "X-Usher": "page" } });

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
    if (!answer.ok) return say(`Not done: ${text}`);
    const pair = await newest(url);
    if (text.trim() === "true") {
      const folder = name.slice(0, name.lastIndexOf("/") + 1);
      if (removes) return location.assign(form.dataset.keys + encodeURIComponent(folder));
      if (index === "0") return location.assign(form.dataset.keys + encodeURIComponent(name));
      form.dataset.index = pair.ModifyIndex;
      return say("Saved.");
    }
    if (index === "0") return say("This key exists already.");
    if (!pair) {
      form.dataset.index = 0;
      return say("This key has been removed in the meantime. Press again to create it.");
    }
    form.dataset.index = pair.ModifyIndex;
    say("This key has been changed in the meantime: the page shows its current value. Press again to replace it.");
  } catch {
    say("Not done: the agent does not respond.");
  }
});

// --- Instances and nodes: the agent that registered them makes the change; then all agents are checked for its effect.

// Shows which agents return the instance in DNS answers, until all do so as expected.
async function showEffect(instance, answers) {
  for (let tries = 40; tries > 0; tries -= 1) {
    const { With, Without, Silent } = await (await ask(`${api}/internal/ui/answering?${new URLSearchParams(instance)}`, "GET")).json();
    const [right, late] = answers ? [With, Without] : [Without, With];
    const change = answers ? "return" : "have stopped returning";
    const parts = [`DNS servers that ${change} ${instance.id}: ${right.join(", ") || "none yet"}`];
    if (late.length) parts.push(`others: ${late.join(", ")}`);
    if (Silent.length) parts.push(`no response from ${Silent.join(", ")}`);
    done.textContent = `${parts.join("; ")}.`;
    if (!late.length) return;
    await new Promise((resolve) => setTimeout(resolve, 250));
  }
}

const done = document.getElementById("done");

document.addEventListener("submit", async (event) => {
  const { node, service, id, effect } = event.target.dataset;
  if (node === undefined) return;
  event.preventDefault();
  const { value, textContent } = event.submitter;
  const target = id || `node ${node}`;
  if (value !== "resume" && !confirm(`${textContent}: ${target}? ${effect}`)) return;
  const action = { Node: node, ServiceID: id, Do: value, Reason: "set on the web page" };
  done.hidden = false;
  try {
    const answer = await ask(`${api}/internal/ui/order`, "PUT", JSON.stringify(action));
    if (!answer.ok) return (done.textContent = `Not done: ${await answer.text()}`);
    done.textContent = `${textContent}: ${target} – in progress.`;
    if (!id) return (done.textContent = `${textContent}: ${target} – done.`);
    await showEffect({ service, node, id }, value === "resume");
  } catch {
    done.textContent = "Not done: the agent does not respond.";
  }
});
