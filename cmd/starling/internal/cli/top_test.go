package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/servercmd"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/memcluster"
)

// topCluster has four nodes that enforce permissions. Users other than admin authenticate with tokens.
type topCluster struct {
	*testcluster.Cluster
	t          *testing.T
	admin      *client.Client
	adminToken string
	web        *http.Client
}

func (c *topCluster) check(_ any, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func startTopCluster(t *testing.T) *topCluster {
	c, dir := &topCluster{t: t}, t.TempDir()
	ca, err := identity.NewAuthority("test", time.Now())
	c.check(nil, err)
	c.check(nil, os.WriteFile(filepath.Join(dir, certs.CACertFile), ca.Cert, 0o600))
	c.check(nil, os.WriteFile(filepath.Join(dir, certs.CAKeyFile), ca.Key, 0o600))
	c.Cluster = testcluster.New(t, testcluster.Options{
		Nodes: 4, SkipWaitReady: true, API: servercmd.NewAPI, Console: servercmd.NewConsole,
		Configure: func(_ int, cfg *config.Config) {
			cfg.Certs, cfg.Partitions, cfg.SlowRequest = dir, 16, 20*time.Millisecond
		},
	})
	for i := range c.Size() {
		c.Eventually("the node is ready", func() bool { return c.Node(i).NotReady() == "" })
	}
	authority, err := identity.LoadAuthority(ca.Cert, ca.Key)
	c.check(nil, err)
	admin, err := authority.Issue(identity.Name{Cluster: "test", Kind: identity.User, Name: "admin"}, nil, time.Now(), time.Hour)
	c.check(nil, err)
	pair, err := tls.X509KeyPair(admin.Cert, admin.Key)
	c.check(nil, err)
	c.admin = c.Client(client.WithTLS(&tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair}}))
	transport := c.HTTPTransport()
	transport.TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	t.Cleanup(transport.CloseIdleConnections)
	c.web = &http.Client{Transport: transport}
	c.Eventually("the cluster issues tokens", func() bool {
		token, err := c.admin.CreateToken(t.Context(), "admin", time.Hour)
		c.adminToken = token.Text()
		return err == nil
	})
	return c
}

// newUser returns a client and a token of a user with the given permissions.
func (c *topCluster) newUser(name string, grants ...client.Grant) (*client.Client, string) {
	for i := range grants {
		grants[i].To = name
	}
	c.check(nil, c.admin.GrantRights(c.t.Context(), grants))
	token, err := c.admin.CreateToken(c.t.Context(), name, time.Hour)
	c.check(nil, err)
	time.Sleep(2 * time.Second) // all nodes learn of the grants
	return c.Client(client.WithTLS(&tls.Config{InsecureSkipVerify: true}),
		client.WithToken(func(context.Context) (string, error) { return token.Text(), nil })), token.Text()
}

func (c *topCluster) fetch(token, method, url, body string) string {
	c.t.Helper()
	req, err := http.NewRequest(method, "https://"+url, strings.NewReader(body))
	c.check(nil, err)
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := c.web.Do(req)
	c.check(nil, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode >= 300 {
		c.t.Fatalf("%s: %s, %v: %s", url, resp.Status, err, text)
	}
	return string(text)
}

// metrics returns the sums over all nodes of the samples whose names and labels match the patterns.
func (c *topCluster) metrics(patterns ...string) []float64 {
	sums := make([]float64, len(patterns))
	for i := range c.Size() {
		page := c.fetch(c.adminToken, "GET", c.HTTPAddr(i)+"/metrics", "")
		for j, pattern := range patterns {
			for _, match := range regexp.MustCompile(`\nstarling_`+pattern+` (\S+)`).FindAllStringSubmatch(page, -1) {
				v, _ := strconv.ParseFloat(match[1], 64)
				sums[j] += v
			}
		}
	}
	return sums
}

func allItemPermissions() []client.Grant {
	return []client.Grant{{Right: client.PermissionRead, Bucket: "*"}, {Right: client.PermissionWrite, Bucket: "*"}}
}

func TestLoadIsCountedOnce(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startTopCluster(t), t.Context()
		_, _, err := c.admin.CreateBucket(ctx, client.Bucket{Name: "ledger", Conflict: client.ConflictLinearizable})
		c.check(nil, err)
		app, token := c.newUser("app", allItemPermissions()...)
		key, value := client.NewKey("k", "1"), make([]byte, 100)
		var requests, bytes float64
		want := func(what string, moreRequests, moreBytes float64) {
			t.Helper()
			requests, bytes = requests+moreRequests, bytes+moreBytes
			got := c.metrics(`user_requests_total\{user="app"\}`, `user_request_bytes_total\{user="app"\}`,
				`bucket_requests_total\S*`, `bucket_request_bytes_total\S*`)
			if want := []float64{requests, bytes, requests, bytes}; !slices.Equal(got, want) {
				t.Fatalf("after %s, the counters are %v, want %v", what, got, want)
			}
		}
		c.check(app.Put(ctx, "default", key, value, client.W(client.All)))
		want("a put", 1, 102)
		for range 20 {
			c.check(app.Get(ctx, "default", key))
		}
		want("client-coordinated reads", 20, 20*102)
		if c.metrics(`requests_total\S*"digest"\S*`)[0] == 0 {
			t.Error("the client coordinated no read")
		}
		for i := range c.Size() { // one of the nodes must forward the write
			c.fetch(token, "PUT", c.Node(i).Addrs().API+"/v1/buckets/ledger/items/h", "12345")
		}
		want("HTTP writes", 4, 4*6)
		for _, o := range app.BatchGet(ctx, "default", []client.Key{key, client.NewKey("ab", ""), client.NewKey("cd", "")}) {
			if o.Err != nil && !errors.Is(o.Err, client.ErrNotFound) {
				t.Fatal(o.Err)
			}
		}
		want("a batch", 3, 106)
		c.check(app.Transactions().Write(ctx, []client.Action{
			client.ItemRef{Bucket: "ledger", Key: client.NewKey("a", "")}.Put(value),
			client.ItemRef{Bucket: "ledger", Key: client.NewKey("b", "")}.Put(value),
		}))
		want("a transaction", 2, 202)
		for page, err := range app.Scan(ctx, "default", client.ScanOptions{}) {
			c.check(page, err)
		}
		want("a scan", 1, 182) // it reads the whole stored record

		const ledger = `bucket_requests_total\{bucket="ledger"\}`
		if got := c.metrics(ledger)[0]; got != 6 {
			t.Errorf("the bucket ledger has %v requests", got)
		}
		c.check(nil, c.admin.DropBucket(ctx, "ledger"))
		c.Eventually("the dropped bucket leaves the metrics", func() bool { return c.metrics(ledger)[0] == 0 })

		for from := range c.Size() {
			for to := range c.Size() {
				c.SetLinkDelay(from, to, 30*time.Millisecond)
			}
		}
		c.check(app.Put(ctx, "default", key, value))
		for page, err := range app.Scan(ctx, "default", client.ScanOptions{}) {
			c.check(page, err)
		}
		slow, err := c.admin.SlowRequests(ctx)
		c.check(nil, err)
		for _, op := range []string{"put", "scan"} {
			i := slices.IndexFunc(slow.Requests, func(r client.SlowRequest) bool { return r.Op == op && r.User == "app" })
			if i < 0 || !strings.Contains(c.Log(c.Index(slow.Requests[i].Node)), "user=app") {
				t.Errorf("no slow %s names the user: %+v", op, slow.Requests)
			}
		}
	})
}

func TestTopNamesKeysOnlyToReaders(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startTopCluster(t), t.Context()
		view, long := client.Grant{Right: client.PermissionView}, strings.Repeat("x", 256)
		readPrefix := func(prefix string) client.Grant {
			return client.Grant{Right: client.PermissionRead, Bucket: "default", Prefix: []byte(prefix)}
		}
		app, _ := c.newUser("app", allItemPermissions()...)
		viewer, viewerToken := c.newUser("viewer", view, readPrefix("team/"), readPrefix(long+"mine"))
		for i, key := range []string{"secret", "team/<b>", long + "theirs"} {
			c.check(app.Put(ctx, "default", client.NewKey(key, ""), make([]byte, 3000-1000*i), client.W(client.All)))
		}
		if _, err := app.Top(ctx, client.TopScope{}); !errors.Is(err, client.ErrPermission) {
			t.Errorf("without the view permission: %v", err)
		}
		c.check(c.admin.Top(ctx, client.TopScope{}))
		for i := range 500 { // the first key has 2% of the requests
			key, user := strconv.Itoa(i), c.admin
			switch {
			case i%50 == 0:
				key, user = "secret", app
			case i%100 == 1:
				key = "team/<b>"
			case i%200 == 2:
				key = long + "theirs"
			}
			if _, err := user.Get(ctx, "default", client.NewKey(key, "")); err != nil && !errors.Is(err, client.ErrNotFound) {
				t.Fatal(err)
			}
			time.Sleep(8 * time.Millisecond)
		}
		for user, want := range map[*client.Client][]string{
			c.admin: {"secret", "team/<b>", long}, viewer: {"", "team/<b>", ""},
		} {
			top, err := user.Top(ctx, client.TopScope{Limit: 3, Largest: true})
			if err != nil || len(top.Keys) != 3 || len(top.Largest) != 3 || len(top.Missing) != 0 {
				t.Fatalf("got %+v, %v", top, err)
			}
			for i, key := range want {
				for _, k := range []client.TopKey{top.Keys[i].TopKey, top.Largest[i].TopKey} {
					if string(k.Key.Partition) != key || k.Hidden != (key == "") || k.Truncated != (key == long) || k.Token == 0 {
						t.Errorf("key %d is %+v, want %q", i, k, key)
					}
				}
			}
			if top.Window > 5*time.Second || top.Keys[0].User != "app" || top.Buckets[0].User != "admin" ||
				top.Largest[0].Bytes != 3006 || fmt.Sprintf("%.3f", top.Keys[0].RequestRate/top.Total.RequestRate) != "0.020" {
				t.Errorf("got %+v", top)
			}
		}
		page := c.fetch(viewerToken, "GET", c.HTTPAddr(0)+"/top", "")
		if !strings.Contains(page, "team/&lt;b&gt;") || !strings.Contains(page, "(hidden, token") ||
			strings.Contains(page, "secret") || strings.Contains(page, long) {
			t.Errorf("the console shows %s", page)
		}

		if _, err := c.admin.Top(ctx, client.TopScope{Limit: 101}); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("with an excessive limit: %v", err)
		}
		c.Stop(3)
		if top, err := c.admin.Top(ctx, client.TopScope{}); err != nil || !slices.Equal(top.Missing, []string{c.Name(3)}) {
			t.Errorf("with a stopped node: %+v, %v", top, err)
		}
	})
}

func TestTopCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		piped := cli{cluster: memcluster.Start(t, 1)}
		const hot = "hot\x1b[2J\n"
		piped.mustRun(t, "set", hot, "v")
		piped.mustRun(t, "set", "big\xff", strings.Repeat("v", 10_000))
		c, err := client.Open(t.Context(), piped.cluster.Addrs(), client.DialWith(piped.cluster.Dial))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop()
		wg.Go(func() {
			for ctx.Err() == nil {
				time.Sleep(190 * time.Millisecond) // never coincides with a report
				for _, key := range []string{hot, hot, hot, "big\xff"} {
					_, _ = c.Get(ctx, "default", client.NewKey(key, "")) // a failure shows in the report
				}
			}
		})
		check := func(out, want string) {
			t.Helper()
			if !regexp.MustCompile(want).MatchString(out) || strings.Contains(out, "\x1b[2J") {
				t.Errorf("the output does not match %s: %q", want, out)
			}
		}
		const hotRow = `75.0% .* default +\(anonymous\) +"hot\\x1b\[2J\\n"\r?\n`
		check(piped.mustRun(t, "top"), `KEY\n.*`+hotRow+`(?s).*LARGEST PARTITION KEYS\n +9.8 KiB +1 +default +"big\\xff"`)
		check(piped.mustRun(t, "top", "--sort", "bytes", "--limit", "1"), `KEY\n.*"big\\xff"\n\n`)
		check(piped.mustRun(t, "top", "-o", "json"), `"keys":\[\{"bucket":"default","partition_key":"hot.*"partition_key_base64":"Ymln/w=="`)

		terminal := piped
		terminal.isTerminal = true
		check(terminal.mustRun(t, "top", "--once"), `^\d+ requests/s`)
		var cancel context.CancelFunc
		terminal.ctx, cancel = context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		check(terminal.mustRun(t, "top"), `^(\x1b\[H(?s:.*?)`+hotRow+`(?s:.*?)\x1b\[J){3}$`)

		for _, flag := range []string{"--sort=size", "--limit=0", "--limit=101", "--limit=-1"} {
			if r := piped.run(t, "top", flag); r.code != cmdenv.ExitUsage {
				t.Errorf("%s: %+v", flag, r)
			}
		}
		if r := piped.run(t, "top", "-b", "nowhere"); r.code == cmdenv.ExitOK || !strings.Contains(r.stderr, "does not exist") {
			t.Errorf("an unknown bucket: %+v", r)
		}
	})
}
