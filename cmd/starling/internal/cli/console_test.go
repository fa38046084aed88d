package cli

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/servercmd"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
)

// startTLSNode starts a single-node cluster with TLS and the console. It returns the node's
// addresses and the certificate directory.
func startTLSNode(t *testing.T) (node.Addrs, string) {
	t.Helper()
	certs := filepath.Join(t.TempDir(), "certs")
	(&cli{}).mustRun(t, "cert", "init", "--dir", certs)
	c := config.Default()
	c.Name, c.Dir, c.Certs, c.BootstrapExpect = "n1", t.TempDir(), certs, 1
	c.ClientAddr, c.PeerAddr, c.GossipAddr, c.HTTPAddr = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	n, err := node.Start(t.Context(), node.Options{Config: c, Console: servercmd.NewConsole})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := servercmd.CloseNode(n, c.DrainTimeout); err != nil {
			t.Error(err)
		}
	})
	<-n.Ready()
	return n.Addrs(), certs
}

// newBrowser returns an HTTP client that keeps cookies and trusts the cluster's CA.
func newBrowser(t *testing.T, certs string) *http.Client {
	t.Helper()
	ca, err := os.ReadFile(filepath.Join(certs, "ca.crt"))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Jar: jar}
}

// readResponse returns a response's status code, its path after redirects, and its body.
func readResponse(t *testing.T, reply *http.Response, err error) (int, string, string) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	page, err := io.ReadAll(reply.Body)
	if err != nil {
		t.Fatal(err)
	}
	_ = reply.Body.Close()
	return reply.StatusCode, reply.Request.URL.Path, string(page)
}

// TestConsoleEnforcesPermissions logs users in to the console of a real node, and checks that each
// page shows only the data that their permissions allow.
func TestConsoleEnforcesPermissions(t *testing.T) {
	addrs, certs := startTLSNode(t)
	const password = "correct horse battery"
	admin := cli{
		environ: []string{"STARLING_ADDR=" + addrs.Client, "STARLING_CERT_DIR=" + certs}, stdin: password + "\n",
	}
	admin.mustRun(t, "set", "greeting", "hello")
	for _, user := range []string{"ann", "bob", "eve"} {
		admin.mustRun(t, "user", "password", user)
	}
	admin.mustRun(t, "set", "eve/cart", `{"fruit":"pears"}`)
	admin.mustRun(t, "set", "bob/cart", `{"fruit":"hello"}`)
	admin.mustRun(t, "index", "create", "default", "by-fruit", "/fruit")
	admin.mustRun(t, "user", "grant", "eve", "read", "--bucket", "default", "--prefix", "eve/")
	admin.mustRun(t, "user", "grant", "ann", "view")
	admin.mustRun(t, "user", "grant", "bob", "read", "--bucket", "default")
	tokenFor(t, admin, "ann") // logins need the same keys
	base := "https://" + addrs.HTTP
	for user, want := range map[string]map[string]string{ // the expected content of each page
		"ann": {
			"/": "Nodes ready", "/events": "started, version", "/nodes": `expires"><span class="amount ">in `,
			"/nodes/n1": addrs.Gossip, "/ring": "Partitions by state",
			"/key?key=greeting": "lacks the read permission on bucket", "/access": "lacks the admin permission",
			"/items": "lack the read permission", "/partition?key=greeting": "lacks the read permission",
			"/index?index=by-fruit": "requires the read permission",
		},
		"eve": {
			"/bucket": "/fruit (string)", "/items": "enter that prefix", "/items?prefix=eve/": "pears",
			"/partition?key=eve/cart": "pears", "/key?key=eve/cart&replicas=all": "pears",
			"/items?prefix=e": "lacks the read permission", "/partition?key=greeting": "lacks the read permission",
			"/key?key=greeting": "lacks the read permission", "/value?key=greeting": "lacks the read permission",
			"/index?index=by-fruit": "requires the read permission",
		},
		"bob": {
			"/": "lacks the view permission", "/nodes/n1": "lacks the view permission",
			"/ring": "lacks the view permission", "/key?key=greeting": "<pre tabindex=\"0\" aria-label=\"Value",
			"/buckets": "default", "/events": "lacks the view permission",
			"/items": "bob/cart", "/partition?key=greeting": "hello", "/index?index=by-fruit": "hello",
		},
	} {
		b := newBrowser(t, certs)
		reply, err := b.Get(base + "/nodes")
		if _, path, page := readResponse(t, reply, err); path != "/login" || strings.Contains(page, "n1") {
			t.Errorf("an unauthenticated request gets %s: %s", path, page)
		}
		reply, err = b.PostForm(base+"/login", url.Values{"user": {user}, "password": {"wrong horse battery"}})
		if code, _, page := readResponse(t, reply, err); code != http.StatusForbidden ||
			!strings.Contains(page, "incorrect user name or password") {
			t.Errorf("a wrong password: %d %s", code, page)
		}
		reply, err = b.PostForm(base+"/login", url.Values{"user": {user}, "password": {password}, "to": {"/buckets"}})
		if code, path, page := readResponse(t, reply, err); code != http.StatusOK || path != "/buckets" {
			t.Fatalf("a login of %s: %d, at %s\n%s", user, code, path, page)
		}
		for path, text := range want {
			reply, err := b.Get(base + path)
			_, _, page := readResponse(t, reply, err)
			showsOthersData := strings.Contains(page, "hello") || strings.Contains(page, "bob/cart")
			if user != "bob" && showsOthersData {
				t.Errorf("%s, %s shows an item without permission:\n%s", user, path, page)
			}
			if !strings.Contains(page, text) {
				t.Errorf("%s, %s lacks %q:\n%s", user, path, text, page)
			}
		}
		reply, err = b.PostForm(base+"/logout", nil)
		if _, path, _ := readResponse(t, reply, err); path != "/login" {
			t.Errorf("a logout ends at %s", path)
		}
		for _, page := range []string{"/buckets", "/bucket", "/items", "/partition?key=a", "/index?index=by-fruit"} {
			reply, err = b.Get(base + page)
			if _, path, _ := readResponse(t, reply, err); path != "/login" {
				t.Errorf("%s is still logged in: %s", user, path)
			}
		}
	}
}
