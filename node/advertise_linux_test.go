package node

import (
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/starling-db/starling/node/config"
)

// twoNetworks sets up a machine with Debian's hosts file. Its first interface has only an IPv6 address, which
// net.InterfaceAddrs lists after all IPv4 addresses.
const twoNetworks = `
ip link set lo up
for i in 0 1 2; do ip link add eth$i type veth peer name far$i; ip link set eth$i up; ip link set far$i up; done
ip addr add fd00::1/64 dev eth0 nodad; ip addr add 10.1.0.1/24 dev eth1; ip addr add 10.2.0.1/24 dev eth2
for i in 0 1 2; do until ip link show eth$i | grep -q 'state UP'; do sleep 0.05; done; done
echo '127.0.1.1 db1' > "$0/hosts"; mount --bind "$0/hosts" /etc/hosts
`

func TestAdvertisedAddressesOnTwoNetworks(t *testing.T) {
	if !inNamespaces(t) {
		return
	}
	if out, err := exec.Command("sh", "-ec", twoNetworks, t.TempDir()).CombinedOutput(); err != nil {
		t.Skipf("cannot set up the networks: %v: %s", err, out)
	}
	// Seeds on port 1 of this machine's second network fail at once, and so do not delay a shutdown.
	const second = "--join=10.2.0.1:1"
	// Release 0.7 advertised the result of config.Advertise for every port.
	released, err := config.Advertise(":7401", "", net.InterfaceAddrs)
	if err != nil || released != "10.1.0.1:7401" {
		t.Fatal(released, err)
	}
	member := t.TempDir()
	for _, c := range []struct{ dir, args, want string }{
		{member, "--host=:: --bootstrap-expect=1 --peer-advertise=10.1.0.1 --gossip-advertise=10.1.0.1", "10.1.0.1 10.1.0.1 10.1.0.1"},
		{member, "--host=:: " + second, "10.1.0.1 10.1.0.1 10.1.0.1 10.1.0.1"},
		{t.TempDir(), "--host=:: " + second, "10.2.0.1 10.2.0.1 10.2.0.1 10.2.0.1"},
		{t.TempDir(), "--host=:: --client-advertise=10.1.0.1 " + second, "10.1.0.1 10.2.0.1 10.2.0.1 10.1.0.1"},
		{t.TempDir(), "--host=db1 --bootstrap-expect=2 --join=db1:7402,10.2.0.1:1", "db1 10.2.0.1 10.2.0.1"},
		{t.TempDir(), "--host=db1", "db1 127.0.1.1 127.0.1.1"},
		{t.TempDir(), "--host=203.0.113.1", "203.0.113.1 is not among this machine's addresses [10.1.0.1 10.2.0.1 fd00::1]"},
	} {
		if got := advertisedHosts(t, "--dir="+c.dir+" "+c.args); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", c.args, got, c.want)
		}
	}
	if got := routesTo(resolveSeeds(t.Context(), []string{"10.2.0.2:1", "10.3.0.2:1"})); len(got) != 1 ||
		got[0].From.String() != "10.2.0.1" {
		t.Errorf("routes: %v", got)
	}
}

// advertisedHosts runs a node, and returns the hosts of its client, peer, gossip and HTTP addresses, or its error.
// A node with --bootstrap-expect must become the bootstrap node.
func advertisedHosts(t *testing.T, args string) string {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	config.AddFlags(flags)
	if err := flags.Parse(strings.Fields(args + " --name=n --partitions=16 --api-addr= --insecure=on")); err != nil {
		t.Fatal(err)
	}
	c, err := config.Load(flags, nil, "")
	if err != nil {
		t.Fatal(err)
	}
	n, err := Start(t.Context(), Options{Config: c})
	if err != nil {
		return err.Error()
	}
	defer func() { _ = n.Close(t.Context()) }()
	for began := time.Now(); c.BootstrapExpect > 0 && n.Epoch() == nil && !strings.Contains(n.NotReady(), "waiting for more nodes"); {
		if time.Sleep(10 * time.Millisecond); time.Since(began) > time.Minute {
			t.Fatal(args, n.NotReady())
		}
	}
	self := n.metadataManager.Self()
	return strings.NewReplacer(":7400", "", ":7401", "", ":7402", "", ":7403", "").Replace(
		strings.Join([]string{self.ClientAddr, self.PeerAddr, self.GossipAddr, self.HTTPAddr}, " "))
}

// inNamespaces reports whether the test has its own network and mounts. If not, it runs the test in a process
// that does.
func inNamespaces(t *testing.T) bool {
	const marker = "TEST_IN_NAMESPACES"
	if os.Getenv(marker) != "" {
		return true
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), marker+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS}
	switch out, err := cmd.CombinedOutput(); {
	case cmd.Process == nil, strings.Contains(string(out), "--- SKIP"):
		t.Skipf("needs root, namespaces and the ip command: %v\n%s", err, out)
	case err != nil:
		t.Errorf("%v\n%s", err, out)
	}
	return false
}
