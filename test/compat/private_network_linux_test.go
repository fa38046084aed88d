package compat

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// privateNetwork makes all of 10.9.0.0/24 local. Every connection comes from 10.9.0.100, so each node takes its
// peers and its clients for other machines.
const privateNetwork = `
ip link set lo up
ip addr add 10.9.0.100/32 dev lo
ip route add local 10.9.0.0/24 dev lo src 10.9.0.100
`

// binariesEnv passes the paths of the programs to the copy of a test that runs in a network namespace.
const binariesEnv = "TEST_BINARIES"

// TestUpgradeWithoutTLSOnPrivateNetwork follows the upgrade step for --insecure under load, and checks that no
// call fails. The first node is also upgraded without that step, and later downgraded.
func TestUpgradeWithoutTLSOnPrivateNetwork(t *testing.T) {
	long.Test(t)
	t.Parallel()
	paths := filepath.SplitList(os.Getenv(binariesEnv))
	if len(paths) == 0 {
		repeatInNamespace(t)
		return
	}
	earlier, current := binaries{starling: paths[0], load: paths[1], linearLoad: paths[2]}, paths[3]
	if out, err := exec.Command("sh", "-ec", privateNetwork).CombinedOutput(); err != nil {
		t.Fatalf("set up the network: %v: %s", err, out)
	}
	c, _ := proctest.StartWithAPI(t, proctest.Options{Nodes: 3, Binary: earlier.starling}, func(i int, n *proctest.Node) {
		host := fmt.Sprint("10.9.0.", i+1)
		n.Addrs = spawn.Addrs{Client: host + ":7400", Peer: host + ":7401", Gossip: host + ":7402", HTTP: host + ":7403"}
		n.Args = []string{
			"server", "--name", n.Name, "--dir", n.Dir, "--host", host, "--join", "10.9.0.1:7402", "--bootstrap-expect", "3",
			"--cache-bytes", "16MiB", "--memtable-bytes", "16MiB", "--api-shutdown-delay", "0s",
		}
	})
	c.WaitReady()
	l := startLoads(t, c, earlier)
	l.awaitProgress(t)

	c.Terminate(proctest.WaitTimeout, 0)
	checkRefusalWithoutStep(t, c, current)
	startUpgraded(t, c, 0, earlier.starling)
	l.awaitProgress(t)

	restart := func(i int, binary string, args []string) {
		c.Terminate(proctest.WaitTimeout, i)
		c.Node(i).Args = args
		startUpgraded(t, c, i, binary)
		l.awaitProgress(t)
	}
	for i, n := range c.Servers {
		without, with := n.Args, slices.Concat(n.Args, []string{"--insecure", "private"})
		restart(i, current, with)
		if i == 0 {
			restart(i, earlier.starling, without)
			restart(i, current, with)
		}
	}
	l.stopAndCheck(t)
}

// checkRefusalWithoutStep checks that the stopped first node exits with the current binary, names both remedies, and
// changes no file.
func checkRefusalWithoutStep(t *testing.T, c *proctest.Cluster, current string) {
	t.Helper()
	node := c.Node(0)
	before, logged := describeFiles(t, node.Dir), len(node.ReadLog())
	node.Process.Binary = current
	c.Restart(0)
	code, err := node.Wait(proctest.WaitTimeout)
	if log := node.ReadLog()[logged:]; err != nil || code == 0 ||
		!strings.Contains(log, "--certs") || !strings.Contains(log, "--insecure private") {
		t.Fatalf("the node has not refused to start: exit %d, %v\n%s", code, err, log)
	}
	if after := describeFiles(t, node.Dir); after != before {
		t.Errorf("the node has changed its directory from\n%s\nto\n%s", before, after)
	}
}

// repeatInNamespace builds the programs, and runs the calling test again in an empty network namespace.
func repeatInNamespace(t *testing.T) {
	if _, err := exec.LookPath("ip"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root and the ip command")
	}
	earlier := earlierRelease(t, release.Eighth)
	current, err := proctest.Binary()
	must(t, err)
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(),
		binariesEnv+"="+strings.Join([]string{earlier.starling, earlier.load, earlier.linearLoad, current}, ":"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET}
	switch out, err := cmd.CombinedOutput(); {
	case cmd.Process == nil:
		t.Skipf("cannot create a network namespace: %v", err)
	case err != nil || !strings.Contains(string(out), "--- PASS"):
		t.Errorf("%v\n%s", err, out)
	}
}
