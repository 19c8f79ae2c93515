// Registers as "web", and watches that service. Run it with: node main.mjs
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

const api = "http://127.0.0.1:8500/v1";
const watch = "/health/service/web?passing&stale&wait=1m&index=";
const headers = { "X-Consul-Token": process.env.CONSUL_HTTP_TOKEN ?? "" };
const service = {
  Name: "web",
  Port: 8080,
  Check: { TCP: ":8080", Interval: "1s" },
};

async function send(method, path, body) {
  const response = await fetch(api + path, { method, headers, body });
  if (!response.ok) throw new Error(await response.text());
  return response;
}

createServer((request, response) => response.end("hello\n")).listen(8080);
let stopping = false;
async function stop() {
  stopping = true;
  await send("PUT", "/agent/service/deregister/web").catch(console.error);
  await sleep(5000);
  process.exit();
}
process.on("SIGTERM", stop).on("SIGINT", stop);

while (!stopping) {
  try {
    await send("PUT", "/agent/service/register", JSON.stringify(service));
    for (let index = 0; ; ) {
      const response = await send("GET", watch + index);
      index = response.headers.get("X-Consul-Index");
      console.log(`healthy instances: ${(await response.json()).length}`);
    }
  } catch (error) {
    console.error(error.message);
    await sleep(1000);
  }
}
