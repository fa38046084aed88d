//go:build unix

package chaos

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
)

var (
	memoryLimit       = flag.String("memory", "1g", "memory limit of each container in TestMemoryLimit; 0 means none")
	memoryImage       = flag.String("image", "", "image for TestMemoryLimit; by default, the test builds one")
	memoryTestTimeout = flag.Duration("progress", 5*time.Minute,
		"time in which all clients of TestMemoryLimit must finish")
)

// memoryScenario is a cluster and a workload of large values.
type memoryScenario struct {
	name       string
	nodes      int
	bucket     client.Bucket
	connect    func(t *testing.T, addr string) valueStore
	valueBytes int      // 0 means 16 MiB
	clients    int      // 0 means 64
	sharedKey  bool     // all clients use one key
	freezeNode bool     // the last node is paused for part of the run
	flags      []string // server flags
}

var memoryScenarios = []memoryScenario{
	{name: "one node, Go client", nodes: 1, connect: connectGoClient},
	{name: "one node, unary calls", nodes: 1, connect: connectUnary},
	{name: "one node, sessions", nodes: 1, connect: connectSession},
	{name: "one node, batches and queries", nodes: 1, connect: connectBatch},
	{name: "one node, medium values", nodes: 1, connect: connectUnary, valueBytes: 1000 << 10, clients: 256},
	{name: "three nodes, Go client", nodes: 3, connect: connectGoClient},
	{name: "three nodes, unary calls", nodes: 3, connect: connectUnary},
	{name: "three nodes, one key", nodes: 3, connect: connectUnary, sharedKey: true},
	{name: "three nodes, one frozen", nodes: 3, connect: connectUnary, freezeNode: true},
	{name: "three nodes, forwarded", nodes: 3, connect: connectUnary, bucket: client.Bucket{N: 1}},
	{
		name: "three nodes, linearizable", nodes: 3, connect: connectUnary,
		bucket: client.Bucket{Conflict: client.ConflictLinearizable},
	},
	{
		name: "three nodes, automatic caches", nodes: 3, connect: connectUnary,
		flags: []string{"--cache-bytes=auto", "--item-cache-bytes=auto"},
	},
}

// TestMemoryLimit checks that nodes in containers with a memory limit survive clients that write and
// read large values, that every client makes progress, and that no acknowledged write is lost.
func TestMemoryLimit(t *testing.T) {
	long.Test(t)
	if _, err := docker("version", "--format", "{{.Server.Version}}"); err != nil {
		t.Skipf("no container engine is available: %v", err)
	}
	image := *memoryImage
	if image == "" {
		image = fmt.Sprintf("starling-memory-%d:test", os.Getpid())
		if _, err := runCommand(nil, nil, filepath.Join("..", "..", "scripts", "image"), image); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { mustDocker(t, "rmi", image) })
	}
	for _, s := range memoryScenarios {
		t.Run(s.name, func(t *testing.T) {
			nodes := startLimitedNodes(t, image, s.nodes, s.flags)
			s.run(t, nodes, func() {
				for _, n := range nodes {
					n.checkAlive(t)
				}
			})
		})
	}
}

// run runs the workload. It calls checkNodes every second and at the end.
func (s memoryScenario) run(t *testing.T, nodes []memoryLimitedNode, checkNodes func()) {
	s.bucket.Name = largeValueBucket
	createBucket(t, nodes, s.bucket)
	ctx, cancel := context.WithTimeout(t.Context(), *memoryTestTimeout)
	defer cancel()
	served := nodes
	if s.freezeNode {
		served = nodes[:len(nodes)-1]
	}
	load := startLargeValueLoad(ctx, t, s, served)
	defer load.stop()
	await := func(d time.Duration, until func() bool) {
		for end := time.Now().Add(d); time.Now().Before(end) || !until(); time.Sleep(time.Second) {
			checkNodes()
			if ctx.Err() != nil {
				t.Fatalf("the clients did not make enough progress: %s", load)
			}
		}
	}
	always := func() bool { return true }
	if s.freezeNode {
		frozen := nodes[len(nodes)-1].id
		await(3*time.Second, always)
		mustDocker(t, "pause", frozen)
		await(15*time.Second, always)
		mustDocker(t, "unpause", frozen)
	}
	await(15*time.Second, always)
	load.finishing.Store(true)
	await(0, load.hasProgressed)
	load.stop()
	t.Log(load)
	load.verify(ctx, t)
	checkNodes()
}

// memoryLimitedNode is a node that has a memory limit and listens on the host's loopback interface.
type memoryLimitedNode struct {
	name  string
	id    string // of its container, if it has one
	addrs spawn.Addrs
}

func startLimitedNodes(t *testing.T, image string, count int, flags []string) []memoryLimitedNode {
	free, err := spawn.FreeAddrs(4 * count)
	if err != nil {
		t.Fatal(err)
	}
	nodes := make([]memoryLimitedNode, count)
	var seeds []string
	for i := range nodes {
		a := free[4*i:]
		nodes[i] = memoryLimitedNode{
			name: nodeName(i), addrs: spawn.Addrs{Client: a[0], Peer: a[1], Gossip: a[2], HTTP: a[3]},
		}
		seeds = append(seeds, a[2])
	}
	flags = append([]string{"--bootstrap-expect", strconv.Itoa(count)}, flags...)
	if count > 1 {
		flags = append(flags, "--join", strings.Join(seeds, ","))
	}
	for i := range nodes {
		n := &nodes[i]
		n.id = mustDocker(t, append([]string{
			"run", "--detach", "--network", "host", "--memory", *memoryLimit, "--memory-swap", *memoryLimit, image,
			"server", "--name", n.name, "--client-addr", n.addrs.Client, "--peer-addr", n.addrs.Peer,
			"--gossip-addr", n.addrs.Gossip, "--http-addr", n.addrs.HTTP,
		}, flags...)...)
		t.Cleanup(func() {
			t.Logf("%s: peak resident memory: %s", n.name, n.peakResident(t))
			mustDocker(t, "rm", "--force", "--volumes", n.id)
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), composeStepTimeout)
	defer cancel()
	for _, n := range nodes {
		if err := retryUntilDone(ctx, func() error { return probe.Ready(ctx, n.addrs) }); err != nil {
			t.Fatalf("%s is not ready: %v\n%s", n.name, err, containerLogTail(n.id))
		}
	}
	return nodes
}

func createBucket(t *testing.T, nodes []memoryLimitedNode, b client.Bucket) {
	ctx, cancel := context.WithTimeout(t.Context(), composeStepTimeout)
	defer cancel()
	c, err := client.Open(ctx, []string{nodes[0].addrs.Client})
	if err == nil {
		err = errors.Join(retryUntilDone(ctx, func() error {
			_, _, err := c.CreateBucket(ctx, b)
			return err
		}), c.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

func (n memoryLimitedNode) checkAlive(t *testing.T) {
	t.Helper()
	const format = "running={{.State.Running}} oom_killed={{.State.OOMKilled}} exit_code={{.State.ExitCode}}"
	if state := mustDocker(t, "inspect", "--format", format, n.id); !strings.HasPrefix(state, "running=true") {
		t.Fatalf("%s has stopped: %s\n%s", n.name, state, containerLogTail(n.id))
	}
}

// peakResident returns the node's peak resident memory, if the engine runs on this machine.
func (n memoryLimitedNode) peakResident(t *testing.T) string {
	mib, ok := peakResidentMiB(mustDocker(t, "inspect", "--format", "{{.State.Pid}}", n.id))
	if !ok {
		return "unknown"
	}
	return fmt.Sprintf("%d MiB", mib)
}

// peakResidentMiB returns the peak resident memory of a process, or false if it is not a running server.
func peakResidentMiB(pid string) (int, bool) {
	status, _ := os.ReadFile("/proc/" + pid + "/status")
	m := regexp.MustCompile(`(?s)^Name:\s+starling\n.*VmHWM:\s+(\d+) kB`).FindSubmatch(status)
	if m == nil {
		return 0, false
	}
	kib, _ := strconv.Atoi(string(m[1]))
	return kib >> 10, true
}

func mustDocker(t *testing.T, args ...string) string {
	t.Helper()
	out, err := docker(args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// retryUntilDone calls f until it succeeds or ctx ends, and returns the last result.
func retryUntilDone(ctx context.Context, f func() error) error {
	for {
		if err := f(); err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(200 * time.Millisecond)
	}
}
