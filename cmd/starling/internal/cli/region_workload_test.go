package cli

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/servercmd"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/memcluster"
)

// startRegions starts one node for each word, in the datacenter of that name.
func startRegions(t *testing.T, datacenters string) cli {
	t.Helper()
	return cli{cluster: memcluster.StartWithOptions(t, func(o *node.Options) {
		o.Config.Partitions = 16
		o.Config.APIAddr = o.Config.Name + ":7404"
		o.API = servercmd.NewAPI
	}, regionZones(datacenters)...)}
}

func regionZones(datacenters string) (zones []string) {
	for i, name := range strings.Fields(datacenters) {
		zones = append(zones, fmt.Sprintf("%s/r%d", name, i+1))
	}
	return zones
}

// startSecureRegions is like startRegions with TLS and permissions. It returns the admin user's CLI.
func startSecureRegions(t *testing.T, datacenters string) cli {
	t.Helper()
	certs := filepath.Join(t.TempDir(), "certs")
	cli{}.mustRun(t, "cert", "init", "--cluster", "test", "--dir", certs)
	cluster := memcluster.StartWithOptions(t, func(o *node.Options) {
		o.Config.Partitions = 16
		o.Config.Certs = certs
	}, regionZones(datacenters)...)
	return cli{cluster: cluster, environ: []string{"STARLING_CERT_DIR=" + certs}}
}

// asUser returns a CLI that authenticates with a new token of the user.
func (c cli) asUser(t *testing.T, user string) cli {
	t.Helper()
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(c.mustRun(t, "user", "token", user)), 0o600); err != nil {
		t.Fatal(err)
	}
	c.environ = append([]string{"STARLING_TOKEN_FILE=" + file}, c.environ...)
	return c
}

// mustRunLines runs commands whose arguments contain no spaces.
func (c cli) mustRunLines(t *testing.T, lines ...string) {
	t.Helper()
	for _, line := range lines {
		c.mustRun(t, strings.Fields(strings.TrimPrefix(line, "starling "))...)
	}
}

// wantLine runs a command, and checks its exit code and parts of its output.
func (c cli) wantLine(t *testing.T, line string, code int, parts ...string) {
	t.Helper()
	r := c.run(t, strings.Fields(line)...)
	if r.code != code {
		t.Fatalf("%s: exit %d, want %d\n%s%s", line, r.code, code, r.out, r.stderr)
	}
	for _, part := range parts {
		if !strings.Contains(r.out+r.stderr, part) {
			t.Errorf("%s: want %q in\n%s%s", line, part, r.out, r.stderr)
		}
	}
}

// stopNodes kills the nodes with the given numbers, which start at 1.
func (c cli) stopNodes(numbers ...int) {
	for _, number := range numbers {
		c.cluster.Nodes[number-1].Stop()
	}
}

// regionWorkload uses every kind of bucket and request.
type regionWorkload struct {
	cli
	// apiNode is the node that receives DynamoDB requests.
	apiNode string
	// plain lists the buckets that take ordinary writes.
	plain  []string
	rounds int
}

// newRegionWorkload creates the buckets with the given value of --replicas.
func newRegionWorkload(t *testing.T, c cli, apiNode, replicas string) *regionWorkload {
	t.Helper()
	w := &regionWorkload{cli: c, apiNode: apiNode, plain: []string{"default", "lww", "siblings", "linear"}}
	for _, b := range []string{
		"lww --conflict lww", "siblings", "linear --conflict linearizable", "counters --conflict counter",
		"collections --conflict merge", "leases --conflict linearizable",
	} {
		c.mustRunLines(t, "bucket create "+b+" --replicas "+replicas)
	}
	c.mustRunLines(t, "index create lww by-color /color", "index create linear by-color /color")
	w.createTable(t, "table")
	time.Sleep(time.Second)
	return w
}

func (w *regionWorkload) createTable(t *testing.T, name string) {
	t.Helper()
	w.dynamoDB(t, "CreateTable", `{"TableName":"`+name+`","BillingMode":"PAY_PER_REQUEST",
		"KeySchema":[{"AttributeName":"id","KeyType":"HASH"}],
		"AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"}]}`)
}

// round makes new writes, and checks that the writes of all rounds are readable.
func (w *regionWorkload) round(t *testing.T) {
	t.Helper()
	w.rounds++
	var keys []string
	for i := range w.rounds * 3 {
		keys = append(keys, fmt.Sprint("key", i))
	}
	for _, key := range keys[len(keys)-3:] {
		w.write(t, key)
	}
	for _, bucket := range w.plain {
		w.wantLine(t, "get key0 --strict -b "+bucket, 0, "red")
		w.wantLine(t, "query "+bucket+" key0 --strict", 0, "red")
		w.wantLine(t, "scan --keys-only --strict "+bucket, 0, keys...)
	}
	w.wantLine(t, "query lww --index by-color red -o json", 0, keys...)
	w.wantLine(t, "query linear --index by-color red -o json", 0, keys...)
	w.wantLine(t, "element list set --strict", 0, keys...)
	w.wantLine(t, "lease show", 0, keys...)
	for _, line := range []string{"counter get total --strict", "get a -b linear", "get b -b linear"} {
		if got := w.mustRun(t, strings.Fields(line)...); strings.TrimSpace(got) != fmt.Sprint(len(keys)) {
			t.Errorf("%s: got %q, want %d", line, got, len(keys))
		}
	}
	if got := w.dynamoDB(t, "Scan", `{"TableName":"table"}`); strings.Count(got, `"key`) != len(keys) {
		t.Errorf("want %d items in the table: %s", len(keys), got)
	}
}

func (w *regionWorkload) write(t *testing.T, key string) {
	t.Helper()
	for _, bucket := range w.plain {
		w.mustRun(t, "set", key, `{"color":"red"}`, "--strict", "-b", bucket)
	}
	w.mustRunLines(t, "counter add total 1 --strict", "element add set --strict "+key, "lease acquire --ttl 1h "+key)
	txn := w.cli
	txn.stdin = `{"actions": [{"op": "add", "bucket": "linear", "partition_key": "a", "delta": 1},
		{"op": "add", "bucket": "linear", "partition_key": "b", "delta": 1}]}`
	txn.mustRunLines(t, "txn write -")
	w.dynamoDB(t, "PutItem", `{"TableName":"table","Item":{"id":{"S":"`+key+`"}}}`)
}

func (w *regionWorkload) dynamoDB(t *testing.T, operation, body string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://localhost/", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("X-Amz-Target", "DynamoDB_20120810."+operation)
	req.Header.Set("Content-Type", "application/x-amz-json-1.0")
	transport := http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return w.cluster.Dial(ctx, w.apiNode+":7404")
		},
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	reply, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: status %d, %v: %s", operation, resp.StatusCode, err, reply)
	}
	return string(reply)
}
