//go:build unix

package clients

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

func TestRouting(t *testing.T) {
	long.Test(t)
	zones := []string{"eu/a", "eu/b", "us/a"}
	c, apis := proctest.StartWithAPI(t, proctest.Options{Nodes: len(zones)}, func(i int, n *proctest.Node) {
		n.Args = append(n.Args, "--zone", zones[i])
	})
	foreign, foreignAPIs := proctest.StartWithAPI(t, proctest.Options{Nodes: 1})
	c.WaitReady()
	foreign.WaitReady()
	eachLibrary(t, func(t *testing.T, d *driver) {
		t.Run("datacenter", func(t *testing.T) { testDatacenter(t, d, startProxies(t, apis...)) })
		t.Run("identity", func(t *testing.T) { testIdentity(t, d, startProxies(t, apis...), foreignAPIs[0]) })
	})
}

func testDatacenter(t *testing.T, d *driver, p *proxies) {
	// On a busy machine, a timeout can justify a detour, so one series of calls without one suffices.
	wantOnly := func(u user, node int) {
		eventually(t, func() error {
			sent := p.during(func() {
				for range 20 {
					u.get(ann)
				}
			})
			return atLeast(fmt.Sprint("requests to node ", node),
				len(slices.DeleteFunc(sent, func(a attempt) bool { return a.node != node })), 20)
		})
	}
	wantOnly(d.open(t, fields{"datacenter": "us"}, p.urls[0]), 2)
	u := d.open(t, fields{"datacenter": "eu"}, p.urls[2])
	u.get(ann)
	p.stop(0)
	wantOnly(u, 1)
	p.stop(1)
	wantOnly(u, 2)
}

func testIdentity(t *testing.T, d *driver, p *proxies, foreignAPI string) {
	k := newKey(uniqueName(), "")
	pinned := d.open(t, fields{"cluster_id": strings.Repeat("ab", 16)}, "http://"+foreignAPI)
	pinned.rejected("WRONG_CLUSTER", "set", write(k, "a", nil))

	// After discovery, a node of another cluster takes over an address.
	misdirect := func(a attempt) (*http.Response, error) {
		a.URL.Host = foreignAPI
		return a.forward()
	}
	p.intercept(misdirect)
	d.open(t, fields{"discover": false}, p.urls[0]).rejected("WRONG_CLUSTER", "set", write(k, "a", nil))
	p.intercept(atFirst(1, misdirect))
	d.open(t, nil, p.urls[0]).do("set", write(k, "a", nil))
	d.open(t, nil, "http://"+foreignAPI).wantValues(k)
}

func TestTLS(t *testing.T) {
	long.Test(t)
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	runCLI(t, dir, "cert", "init", "--cluster", "shop")
	runCLI(t, dir, "cert", "init", "--cluster", "shop", "--dir", "foreign")
	c, apis := proctest.StartWithAPI(t, proctest.Options{Nodes: 1, Name: "shop", Args: []string{"--certs", path("certs")}})
	admin := func(t *testing.T, args ...string) string {
		return runCLI(t, dir, append(args, "--addr", c.Node(0).Client, "--cert-dir", "certs")...)
	}
	admin(t, "health", "--wait", proctest.WaitTimeout.String())
	address, ca := "https://"+apis[0], path("certs/ca.crt")
	eachLibrary(t, func(t *testing.T, d *driver) {
		k := newKey(d.library, "")
		withCertificate := d.open(t, fields{"ca": ca, "cert": path("certs/admin.crt"), "key": path("certs/admin.key")}, address)
		withCertificate.do("set", write(k, "a", nil))

		admin(t, "user", "grant", d.library, "read", "--bucket", "default")
		token := admin(t, "user", "token", d.library)
		reader := d.open(t, fields{"ca": ca, "token": token}, address)
		reader.wantValues(k, "a")
		reader.do("create_bucket", fields{"options": fields{"exist_ok": true}}) // without the manage permission
		reader.rejected("FORBIDDEN", "set", write(k, "b", nil))
		d.open(t, fields{"ca": ca}, address).rejected("UNAUTHENTICATED", "set", write(k, "b", nil))
		d.open(t, fields{"ca": path("foreign/ca.crt"), "token": token, "timeout_ms": 2000}, address).
			fail("get", fields{"key": k})

		admin(t, "user", "quota", d.library, "--requests", "10")
		reader.concurrently(25, "get", func(int) fields { return fields{"key": k} })
	})
}
