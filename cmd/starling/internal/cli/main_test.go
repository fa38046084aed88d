package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"weak"

	"go.uber.org/goleak"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
	"github.com/starling-db/starling/test/proctest"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(300) // at the default, garbage collection takes a fifth of the CPU time
	// Package spawn starts all processes from one long-lived goroutine.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/starling-db/starling/internal/tools/spawn.startLoop"),
		goleak.Cleanup(func(code int) {
			if err := proctest.RemoveBinary(); err != nil {
				fmt.Fprintln(os.Stderr, err)
			}
			os.Exit(code)
		}))
}

// cli runs command lines against a cluster.
type cli struct {
	cluster *memcluster.Cluster
	stdin   string
	// isTerminal makes stdout and stderr count as terminals.
	isTerminal bool
	// humanReadable forces human-readable output without a terminal.
	humanReadable bool
	ctx           context.Context
	environ       []string // additional variables
}

// runResult holds the exit code and the output of a command line.
type runResult struct {
	code        int
	out, stderr string
}

func (c cli) run(t testing.TB, args ...string) runResult {
	t.Helper()
	var out, errs bytes.Buffer
	environ := append([]string{"HOME=/nowhere"}, c.environ...)
	var dial func(context.Context, string) (net.Conn, error)
	if c.cluster != nil {
		// Cobra keeps completion functions, and thus the streams, in a global map. A strong reference
		// would keep the memory of every test's cluster.
		cluster := weak.Make(c.cluster)
		dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return cli{cluster: cluster.Value()}.dial(ctx, addr)
		}
		environ = append(environ, "STARLING_ADDR="+strings.Join(c.cluster.Addrs(), ","))
	}
	ctx := c.ctx
	if ctx == nil {
		ctx = t.Context()
	}
	isTerminal := c.isTerminal
	code := run(ctx, args, cmdenv.Streams{
		In: strings.NewReader(c.stdin), Out: &out, Err: &errs, Environ: environ,
		IsTerminal: func(io.Writer) bool { return isTerminal }, HumanReadable: c.humanReadable, Dial: dial,
	})
	runtime.KeepAlive(c.cluster)
	return runResult{code: code, out: out.String(), stderr: errs.String()}
}

// dial connects to the in-memory cluster. Other addresses are dialed with TCP.
func (c cli) dial(ctx context.Context, addr string) (net.Conn, error) {
	if slices.Contains(c.cluster.Addrs(), addr) {
		return c.cluster.Dial(ctx, addr)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// mustRun runs a command line that has to succeed, and returns its stdout.
func (c cli) mustRun(t testing.TB, args ...string) string {
	t.Helper()
	r := c.run(t, args...)
	if r.code != cmdenv.ExitOK {
		t.Fatalf("starling %s: exit %d\n%s", strings.Join(args, " "), r.code, r.stderr)
	}
	return r.out
}

// markLongAndParallel marks a test as long and runs it in parallel. It is for tests that start a
// cluster and mostly wait.
func markLongAndParallel(t *testing.T) {
	t.Helper()
	long.Test(t)
	t.Parallel()
}

// unusedAddr returns an address that refuses connections. An open connection reserves its port.
func unusedAddr(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() }) // close errors do not matter during cleanup
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn.LocalAddr().String()
}
