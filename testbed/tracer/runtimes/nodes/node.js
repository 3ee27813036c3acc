#!/usr/bin/env node
// The node of node.rs for Node.js.
const [values, known] = [new Set(), new Map()];
let name;

const send = (dest, body) => console.log(JSON.stringify({ src: name, dest, body }));

require("readline").createInterface({ input: process.stdin }).on("line", (line) => {
  const { src, body } = JSON.parse(line);
  const reply = { type: `${body.type}_ok`, in_reply_to: body.msg_id };
  if (body.type === "init") {
    name = body.node_id;
    for (const peer of body.node_ids) if (peer !== name) known.set(peer, new Set());
  } else if (body.type === "broadcast") {
    values.add(body.message);
  } else if (body.type === "read") {
    reply.messages = [...values];
  } else if (body.type.startsWith("gossip")) {
    for (const value of body.values) [values, known.get(src)].forEach((set) => set.add(value));
    reply.values = body.values;
  }
  if (body.type !== "gossip_ok") send(src, reply);
});

(function gossip() {
  const [peer, has] = [...known][Math.floor(Math.random() * known.size)] ?? [];
  const news = [...values].filter((value) => has && !has.has(value));
  if (news.length > 0) send(peer, { type: "gossip", values: news });
  setTimeout(gossip, 100 + 200 * Math.random());
})();
