"""Creates two conflicting carts and merges them. Usage: python3 siblings.py [http://HOST:7404]"""
import json
import sys
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

node = sys.argv[1] if len(sys.argv) > 1 else "http://127.0.0.1:7404"
cart = f"{node}/v1/buckets/default/items/{quote('cart/python', safe='')}"

def call(method, query="", value=None, headers=None):
    body = None if value is None else json.dumps(value).encode()
    try:
        return urlopen(Request(cart + query, body, headers or {}, method=method))
    except HTTPError as response:
        if response.code != 300:  # 300 means that the item has siblings
            sys.exit(json.load(response)["detail"])
        return response

call("PUT", value=["apples"])
call("PUT", "?siblings=keep", ["pears"])  # like a concurrent write

read = call("GET", "?r=quorum")
if read.code == 300:
    carts = [json.loads(v["value"]) for v in json.load(read) if not v.get("tombstone")]
    merged = sorted(set().union(*carts))
    # The context makes the write replace exactly the siblings that were read.
    call("PUT", value=merged, headers={"Starling-Context": read.headers["Starling-Context"]})
    print("merged", len(carts), "siblings")
print(", ".join(json.load(call("GET", "?r=quorum"))))
