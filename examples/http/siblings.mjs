// Creates two conflicting carts and merges them. Requires Node.js 18 or later.
// Usage: node siblings.mjs [http://HOST:7404]
const node = process.argv[2] ?? "http://127.0.0.1:7404";
const cart = `${node}/v1/buckets/default/items/${encodeURIComponent("cart/javascript")}`;

async function call(method, query, value, headers) {
  const response = await fetch(cart + query, { method, headers, body: JSON.stringify(value) });
  const body = await response.json();
  if (response.status >= 400) throw new Error(body.detail);
  return { body, status: response.status, context: response.headers.get("Starling-Context") };
}

await call("PUT", "", ["apples"]);
await call("PUT", "?siblings=keep", ["pears"]); // like a concurrent write

const read = await call("GET", "?r=quorum");
if (read.status === 300) { // the item has siblings
  const carts = read.body.filter((v) => !v.tombstone).map((v) => JSON.parse(v.value));
  const merged = [...new Set(carts.flat())].sort();
  // The context makes the write replace exactly the siblings that were read.
  await call("PUT", "", merged, { "Starling-Context": read.context });
  console.log("merged", carts.length, "siblings");
}
console.log((await call("GET", "?r=quorum")).body.join(", "));
