//go:build unix

package proctest

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
	"github.com/starling-db/starling/test/workload"
)

// TestRollingMigrationToTLS migrates a cluster from plaintext to TLS and back with rolling restarts
// under load, killing one node in each pass. It then requires TLS on all ports and checks that
// unauthenticated callers are rejected.
func TestRollingMigrationToTLS(t *testing.T) {
	long.Test(t)
	c := New(t, Options{})
	certs := c.makeCerts("init", "--cluster", c.Name)
	plain := make([][]string, c.Size())
	for i := range plain {
		plain[i] = c.Node(i).Args
	}

	var failed atomic.Int64
	var addrs []string
	for i := range c.Size() {
		addrs = append(addrs, c.Node(i).Client)
	}
	l := c.startMixedLoad(t, &failed)
	cl := c.Client()
	var down []outage
	for round, mode := range [][]string{
		{"--certs", certs, "--tls", "accept"},
		{"--certs", certs, "--client-tls", "accept"},
		{"--certs", certs, "--tls", "accept"},
		nil,
	} {
		for i := range c.Size() {
			gone := outage{name: c.Node(i).Name, from: time.Now()}
			if i == round {
				c.Kill9(i)
			} else {
				c.Terminate(WaitTimeout, i)
			}
			c.Node(i).Args = append(plain[i][:len(plain[i]):len(plain[i])], mode...)
			c.Restart(i)
			c.WaitReady()
			gone.until = time.Now()
			down = append(down, gone)
			_, err := workload.WaitForHandoff(t.Context(), cl, WaitTimeout)
			must(t, err)
		}
		if round == 1 && c.sumMetrics("starling_requests_refused_later_total") == 0 {
			t.Error("starling_requests_refused_later_total is 0, although the clients have no certificate")
		}
		if round == 1 { // all nodes have TLS: they share gossip keys and activate one after a minute
			c.Within(2*WaitTimeout, "gossip is encrypted on all nodes", func() bool { return c.sumMetrics("starling_gossip_sealed") == float64(c.Size()) },
				func() string { return fmt.Sprintf("on %v of %d", c.sumMetrics("starling_gossip_sealed"), c.Size()) })
		}
		if mode != nil { // clients can switch to TLS during the migration
			if out, err := c.runCLI("set", "round", fmt.Sprint(round),
				"--cert-dir", certs, "-w", "all", "--strict"); err != nil {
				t.Errorf("round %d: with TLS: %v: %s", round, err, out)
			}
		}
	}
	run := &history.Run{Buckets: workload.Buckets(), Ops: l.Finish()}
	_, err := workload.WaitForHandoff(t.Context(), cl, WaitTimeout)
	must(t, err)
	must(t, workload.ReadFinalStates(t.Context(), cl, run))
	checkHistory(t, run)
	t.Log(history.Summarize(run))
	if n := failed.Load(); n > 0 {
		t.Errorf("%d calls failed", n)
	}
	c.checkNoFalseDeaths(t, down)

	for i := range c.Size() {
		c.Terminate(WaitTimeout, i)
		c.Node(i).Args = append(plain[i][:len(plain[i]):len(plain[i])], "--certs", certs)
	}
	c.Restart(c.AllIndexes()...)
	if out, err := c.runCLI("health", "--addr", strings.Join(addrs, ","),
		"--cert-dir", certs, "--wait", WaitTimeout.String()); err != nil {
		t.Fatalf("the cluster is not ready: %v: %s", err, out)
	}
	c.checkCredentials(t, certs)
	c.checkLogins(t, certs)
}

// startMixedLoad starts a workload on sibling and LWW buckets and counts calls that fail despite
// retries.
func (c *Cluster) startMixedLoad(t *testing.T, failed *atomic.Int64, opts ...client.Option) *workload.Load {
	t.Helper()
	l, err := workload.Start(t.Context(), probe.ClientAddrs(c.Servers), workload.Options{
		Sessions: 16, ThinkTime: 10 * time.Millisecond, Seed: 1,
		Timeout: 10 * time.Second, MaxAttempts: 3, ClientOptions: opts,
		Profiles: []workload.Profile{
			{Bucket: workload.SiblingsBucket, Strict: true, R: 2, W: 2}, {Bucket: workload.LWWBucket, R: 2, W: 2},
			{Bucket: workload.SiblingsBucket, Strict: true, R: 2, W: 2, SingleWriter: true},
		},
		OnCallFailure: func(op *history.Op, err error) {
			failed.Add(1)
			t.Logf("%v: %v", op.Kind, err)
		},
	})
	must(t, err)
	return l
}

// outage is a period during which a node was down.
type outage struct {
	name        string
	from, until time.Time
}

var peerDeadPattern = regexp.MustCompile(`time=(\S+) .*msg="peer state changed" .*node=(\S+) from=\S+ to=dead`)

// checkNoFalseDeaths fails the test if any node was declared dead while it was running.
func (c *Cluster) checkNoFalseDeaths(t *testing.T, down []outage) {
	t.Helper()
	for i := range c.Size() {
		log, err := os.ReadFile(c.Node(i).LogFile)
		must(t, err)
		for _, line := range peerDeadPattern.FindAllStringSubmatch(string(log), -1) {
			at, err := time.Parse(time.RFC3339, line[1])
			must(t, err)
			if !slices.ContainsFunc(down, func(d outage) bool { return d.name == line[2] && at.After(d.from) && at.Before(d.until) }) {
				t.Errorf("%s was declared dead while it was running: %s", line[2], line[0])
			}
		}
	}
}

// makeCerts runs `starling cert` and returns the output directory.
func (c *Cluster) makeCerts(args ...string) string {
	c.t.Helper()
	dir := filepath.Join(c.t.TempDir(), "certs")
	flag := "--out"
	if args[0] == "init" {
		flag = "--dir"
	}
	if out, err := c.runCLI(append(append([]string{"cert"}, args...), flag, dir)...); err != nil {
		c.t.Fatalf("starling cert %s: %v: %s", args[0], err, out)
	}
	return dir
}

// runCLI runs a CLI command against the first node and returns its combined output.
func (c *Cluster) runCLI(args ...string) (string, error) {
	cmd := exec.Command(c.Binary, args...)
	cmd.Env = append(spawn.ServerEnviron(), "STARLING_ADDR="+c.Node(0).Client)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// checkCredentials checks that each port accepts only authorized callers, by connecting with each
// kind of certificate and without one.
func (c *Cluster) checkCredentials(t *testing.T, certs string) {
	t.Helper()
	app, other := c.makeCerts("client", "app", "--dir", certs), c.makeCerts("init", "--cluster", c.Name)
	otherCANode := c.makeCerts("node", "n1", "--dir", other)
	caOnlyDir := t.TempDir()
	ca, err := os.ReadFile(filepath.Join(certs, "ca.crt"))
	must(t, err)
	must(t, os.WriteFile(filepath.Join(caOnlyDir, "ca.crt"), ca, 0o600))
	for _, tc := range []struct {
		args string
		code int
		want string
	}{
		{"get round --cert-dir " + certs, 0, "2"},
		{"get round --cert-dir " + app, 4, "user app lacks the read permission on bucket \"default\""},
		{"user grant app read --bucket default --cert-dir " + certs, 0, "read"},
		{"get round --cert-dir " + app, 0, "2"},
		{"set round 3 --cert-dir " + app, 4, "lacks the write permission"},
		{"user list --cert-dir " + app, 4, "lacks the admin permission"},
		{"user revoke app --cert-dir " + certs, 0, ""},
		{"get round --cert-dir " + app, 4, "lacks the read permission"},
		{"user grant app view --cert-dir " + certs, 0, "view"},
		{"cluster rotate-keys --cert-dir " + app, 4, "lacks the admin permission"},
		{"cluster rotate-keys --cert-dir " + certs, 0, "Nodes will start using the new key at "},
		{"cluster rotate-keys --cert-dir " + certs, 7, "were rotated less than 1m0s ago"},
		{"get round", 4, "requires TLS"},
		{"get round --cert-dir " + caOnlyDir, 4, "requires a user certificate"},
		{"get round --cert-dir " + other, 3, "was not signed by a CA in ca.crt"},
		{"health --cert-dir " + caOnlyDir + " --addr " + c.Node(0).Client, 0, "ready"},
		{"health --cert-dir " + caOnlyDir + " --http-addr " + c.Node(0).HTTP, 0, "ready"},
	} {
		out, err := c.runCLI(strings.Fields(tc.args)...)
		code := 0
		if exit, failed := errors.AsType[*exec.ExitError](err); failed {
			code = exit.ExitCode()
		}
		if code != tc.code || !strings.Contains(out, tc.want) {
			t.Errorf("starling %s: exit %d: %s", tc.args, code, out)
		}
	}

	var logs strings.Builder // from all nodes, since any of them may have served a request
	for i := range c.Size() {
		log, err := os.ReadFile(c.Node(i).LogFile)
		must(t, err)
		logs.Write(log)
	}
	for _, line := range []string{`event=ChangeRights target="grant app read default" user=admin`, "event=refused"} {
		if !strings.Contains(logs.String(), line) {
			t.Errorf("no node's log has %s", line)
		}
	}

	pair := func(dir, name string) *tls.Certificate {
		cert, err := tls.LoadX509KeyPair(filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key"))
		must(t, err)
		return &cert
	}
	node := c.makeCerts("node", "n9", "--dir", certs)
	for _, port := range []struct{ name, addr string }{{"peer", c.Node(1).Peer}, {"gossip", c.Node(1).Gossip}} {
		for _, tc := range []struct {
			name string
			cert *tls.Certificate // nil: none
			open bool
		}{
			{"nobody", nil, false},
			{"a user", pair(app, "app"), false},
			{"another CA's node", pair(otherCANode, "node"), false},
			{"a node", pair(node, "node"), true},
		} {
			if open := acceptsCert(t, port.addr, tc.cert); open != tc.open {
				t.Errorf("%s port accepts %s: got %v, want the opposite", port.name, tc.name, open)
			}
		}
		conn, err := net.Dial("tcp", port.addr)
		must(t, err)
		_, err = io.WriteString(conn, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
		must(t, err)
		if isClosedByPeer(t, conn) {
			continue
		}
		t.Errorf("%s port: open to plaintext", port.name)
	}

	security, err := client.LoadTLS(app)
	must(t, err)
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: security}}
	defer web.CloseIdleConnections()
	for url, want := range map[string]int{
		"https://" + c.Node(0).HTTP + "/metrics": 200, "http://" + c.Node(0).HTTP + "/metrics": 401, "http://" + c.Node(0).HTTP + "/readyz": 401,
	} {
		reply, err := web.Get(url)
		must(t, err)
		must(t, reply.Body.Close())
		if reply.StatusCode != want {
			t.Errorf("%s answers %s, want %d", url, reply.Status, want)
		}
	}
}

// acceptsCert reports whether addr accepts a connection that presents cert. In TLS 1.3, a client
// learns of a rejection only after its side of the handshake has completed.
func acceptsCert(t *testing.T, addr string, cert *tls.Certificate) bool {
	t.Helper()
	config := &tls.Config{InsecureSkipVerify: true}
	if cert != nil {
		config.Certificates = []tls.Certificate{*cert}
	}
	conn, err := tls.Dial("tcp", addr, config)
	if err != nil {
		return false
	}
	return !isClosedByPeer(t, conn)
}

// isClosedByPeer reports whether the other side closes a connection within half a second, and closes it.
func isClosedByPeer(t *testing.T, conn net.Conn) bool {
	t.Helper()
	defer func() { _ = conn.Close() }()
	must(t, conn.SetReadDeadline(time.Now().Add(500*time.Millisecond)))
	for {
		if _, err := conn.Read(make([]byte, 100)); err != nil {
			return !errors.Is(err, os.ErrDeadlineExceeded)
		}
	}
}
