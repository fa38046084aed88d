"""The application of main.go, in Python."""

import select
import sys

import starling

hosts, cert_dir = sys.argv[1].split(","), sys.argv[2]
tls = {"ca_file": f"{cert_dir}/ca.crt", "cert_file": f"{cert_dir}/app.crt", "key_file": f"{cert_dir}/app.key"}
scheme = "https" if cert_dir else "http"
db = starling.Client([f"{scheme}://{host}:7404" for host in hosts], **(tls if cert_dir else {}))
buckets = {policy: db.bucket(f"app-{policy}", codec=starling.JSON) for policy in ("siblings", "lww", "linearizable")}


def expect(policy, name, want):
    got = buckets[policy].get(f"python-{name}").value
    if got != want:
        sys.exit(f"python-{name} in app-{policy} is {got}, want {want}")


rounds = 0
while not select.select([sys.stdin], [], [], 0.25)[0]:
    rounds += 1
    for policy, bucket in buckets.items():
        bucket.set(f"python-{rounds}", rounds)
        bucket.set("python-last", rounds)
        if rounds % 2 == 0:
            bucket.delete(f"python-{rounds - 1}")
        expect(policy, "last", rounds)
    buckets["linearizable"].number("python-rounds").add(1)
    expect("linearizable", "rounds", rounds)
    if rounds == 1:
        print("ready", flush=True)

for n in range(1, rounds + 1):
    for policy in buckets:
        expect(policy, n, None if n % 2 == 1 and n < rounds else n)
print("checked", rounds, "rounds")
