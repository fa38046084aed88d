//go:build unix

package proctest

import (
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

// Nodes must survive common operating conditions: the log reader exits, the terminal closes, many
// idle clients meet a low file descriptor limit, and client variables are set in the environment.
// After SIGHUP, from the terminal or logrotate, the audit log must continue in a new file.
func TestSurvivesCommonHostConditions(t *testing.T) {
	long.Test(t)
	c := New(t, Options{Nodes: 3})
	for i := range c.Size() {
		n := c.Node(i)
		c.Terminate(WaitTimeout, i)
		// Send the log to a FIFO whose only reader is cat, so that killing cat breaks the pipe.
		script := `ulimit -n 256; mkfifo "$0.pipe"; cat "$0.pipe" >/dev/null & echo $! >"$0.cat"; exec "$@" 2>"$0.pipe"`
		n.Process.Args = append(append([]string{"-c", script, n.Dir, n.Process.Binary}, n.Process.Args...), "--audit-log", n.Dir+".audit")
		n.Process.Binary = "/bin/sh"
		n.Process.Env = append(n.Process.Env, "STARLING_DATACENTER=eu", "STARLING_ADDR=10.0.0.1:7400", "TZ=Asia/Tokyo")
		c.Restart(i)
	}
	c.WaitReady()
	for i := range c.Size() {
		text, err := os.ReadFile(c.Node(i).Dir + ".cat")
		if err != nil {
			t.Fatal(err)
		}
		var reader int
		if _, err := fmt.Sscan(string(text), &reader); err != nil {
			t.Fatal(err)
		}
		if err := syscall.Kill(reader, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(c.Node(i).Dir+".audit", c.Node(i).Dir+".audit.old"); err != nil {
			t.Fatal(err)
		}
		if err := c.Node(i).Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	for range 300 {
		conn, err := net.Dial("tcp", c.Node(0).Client)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
	}
	c.Kill9(2) // forces the other nodes to write to their logs
	cl := c.ClientFor([]string{c.Node(0).Client})
	for i := range 200 {
		if _, err := cl.Set(t.Context(), "default", client.NewKey(fmt.Sprint(i), ""), []byte("x")); err != nil {
			t.Fatalf("write %d: %v", i, err)
		}
	}
	if _, _, err := cl.CreateBucket(t.Context(), client.Bucket{Name: "audited"}); err != nil {
		t.Fatal(err)
	}
	for end := time.Now().Add(WaitTimeout); ; time.Sleep(10 * time.Millisecond) {
		var lines []byte // from both nodes, since either may have served the request
		for i := range 2 {
			own, err := os.ReadFile(c.Node(i).Dir + ".audit")
			if err != nil && !os.IsNotExist(err) { // the file is created on first write
				t.Fatal(err)
			}
			lines = append(lines, own...)
		}
		if strings.Contains(string(lines), `"event":"CreateBucket","target":"audited"`) {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("the new audit logs have %q", lines)
		}
	}
	for i := range 2 {
		if !c.Node(i).Running() {
			t.Errorf("%s has exited", c.Node(i).Name)
		}
	}
}
