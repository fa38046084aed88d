//go:build unix

package clients

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/proctest"
	"github.com/starling-db/starling/test/workload"
)

const (
	numNodes, numDead = 5, 2
	// maxCallsInFlight is the number of calls that the policy lets a client run at a time.
	maxCallsInFlight = 128
)

// condition is a row of the table of pairs.
type condition struct {
	name  string
	calls int // concurrent, by each cell
	// kindsAtOnce keeps a costly condition from overloading the machine. Zero runs all kinds together.
	kindsAtOnce int
	// fault calls start, which starts the calls of all cells, and then finish, which waits for them. It leaves the
	// cluster healthy.
	fault func(tab *table, t *testing.T, start, finish func())
	// applied returns an error unless the condition has affected the cell's calls.
	applied func(*cell) error
	// isBalanced turns discovery off, and gives the client only the address of a TCP load balancer.
	isBalanced bool
	// firstBackend is the first node behind the balancer, as an index of table.addressesOf.
	firstBackend      int
	hasQuota, isBurst bool
}

var conditions = []condition{
	{name: "slow node", calls: 10, fault: pauseNode, applied: metSlowNode},
	{name: "slow node without discovery", calls: 10, fault: pauseNode, applied: metSlowNode, isBalanced: true},
	{name: "no discovery", calls: 10, fault: noFault, isBalanced: true},
	{name: "rate quota", calls: 6, kindsAtOnce: 5, fault: noFault, applied: metQuota, hasQuota: true},
	{name: "burst", calls: 140, kindsAtOnce: 1, fault: noFault, isBalanced: true, isBurst: true},
	{name: "dead nodes", calls: 10, fault: killNodes, applied: lackedOwner},
	{
		name: "dead nodes without discovery", calls: 10, fault: killNodes, applied: lackedOwner,
		isBalanced: true, firstBackend: numDead,
	},
}

// table is a cluster that cells share.
type table struct {
	*cluster
	dir string // of the certificates, with TLS
	// order lists the nodes. The faults of a round affect the first ones.
	order []int
}

func startTable(t *testing.T) *table {
	tab := &table{cluster: startNodes(t, numNodes)}
	tab.createBuckets(t)
	return tab
}

// startTLSTable starts a node with users, whose quotas no other node shares.
func startTLSTable(t *testing.T) *table {
	dir := t.TempDir()
	certs := filepath.Join(dir, "certs")
	runCLI(t, dir, "cert", "init", "--cluster", "proctest")
	processes, apis := proctest.StartWithAPI(t, proctest.Options{
		Nodes: 1, Args: append(newArchive(t), "--partitions", "16", "--certs", certs),
	})
	tab := &table{cluster: &cluster{Cluster: processes, apis: apis}, dir: dir}
	tab.admin(t, "health", "--wait", proctest.WaitTimeout.String())
	config, err := client.LoadTLS(certs)
	must(t, err)
	tab.reference = processes.Client(client.WithTLS(config))
	eventually(t, func() error { return tab.reference.SetArchiving(t.Context(), true) })
	tab.createBuckets(t)
	return tab
}

func (tab *table) admin(t *testing.T, args ...string) string {
	return runCLI(t, tab.dir, append(args, "--addr", tab.Node(0).Client, "--cert-dir", "certs")...)
}

func (tab *table) createBuckets(t *testing.T) {
	for _, b := range []client.Bucket{
		{Name: "lww", Conflict: client.ConflictLWW},
		{Name: "counter", Conflict: client.ConflictCounter},
		// With a replica on each node, every item keeps its majority beside the dead nodes.
		{Name: "linear", Conflict: client.ConflictLinearizable, N: tab.Size()},
		{Name: "leases", Conflict: client.ConflictLinearizable, N: tab.Size()},
	} {
		eventually(t, func() error {
			_, _, err := tab.reference.CreateBucket(t.Context(), b)
			return err
		})
	}
}

// beginRound chooses the nodes that fail. The first round takes owners of the full counter, which has only one key.
func (tab *table) beginRound(t *testing.T, round int, needsFullCounter bool) {
	tab.order = tab.preferenceList(t, "counter", fullCounter)
	tab.order = slices.Concat(tab.order[round%tab.Size():], tab.order[:round%tab.Size()])
	if needsFullCounter {
		tab.fillCounter(t)
	}
}

func (tab *table) preferenceList(t *testing.T, bucket string, k key) (nodes []int) {
	location, err := tab.reference.Locate(t.Context(), bucket, k[0])
	must(t, err)
	for _, place := range location.Preference {
		nodes = append(nodes, slices.IndexFunc(tab.Servers, func(n *proctest.Node) bool { return n.Name == place.Name }))
	}
	return nodes
}

// addressesOf returns the addresses of the nodes for a driver, in the order of the round.
func (tab *table) addressesOf(d *driver) (addresses []string) {
	for _, node := range tab.order {
		addresses = append(addresses, tab.addressesFor(d)[node])
	}
	return addresses
}

// fillCounter adds writers to the full counter until it rejects them.
func (tab *table) fillCounter(t *testing.T) {
	counter := tab.reference.Counter("counter", fullCounter.goKey())
	addWriters := func() error {
		for {
			id, err := tab.reference.NewRequestID()
			if err == nil {
				tally := client.CounterTally{Writer: id.WithMillis(id.Millis() + 590_000), Sequence: 1}
				_, _, err = counter.SendTally(t.Context(), tally, client.WithDurability(client.DurabilityMemory))
			}
			if err != nil {
				return err
			}
		}
	}
	eventually(t, func() error {
		var running sync.WaitGroup
		for range 64 {
			running.Go(func() { _ = addWriters() }) // the check below repeats this after an error
		}
		running.Wait()
		if err := addWriters(); !errors.Is(err, client.ErrTooManySiblings) {
			return err
		}
		_, err := counter.Add(t.Context(), 0, client.W(client.All), client.Strict()) // every owner gets the writers
		return err
	})
}

// newLimitedUser creates a user with a rate quota, and returns the paths of the CA certificate and the token.
func (tab *table) newLimitedUser(t *testing.T) (ca, tokenFile string) {
	name, dir := uniqueName(), t.TempDir()
	tab.admin(t, "user", "quota", name, "--requests", "2")
	tab.admin(t, "user", "grant", name, "read", "write", "delete", "--bucket", "*")
	// The Go client would use a certificate of the administrator that is in the same directory.
	ca, tokenFile = filepath.Join(dir, "ca.crt"), filepath.Join(dir, "token")
	must(t, os.Link(filepath.Join(tab.dir, "certs", "ca.crt"), ca))
	must(t, os.WriteFile(tokenFile, []byte(tab.admin(t, "user", "token", name)), 0o600))
	return ca, tokenFile
}

func noFault(_ *table, _ *testing.T, start, finish func()) {
	start()
	finish()
}

// pauseNode stops a node for longer than the hedge delay, but for much less than the timeout of a call.
func pauseNode(tab *table, _ *testing.T, start, finish func()) {
	tab.Suspend(tab.order[0])
	start()
	time.Sleep(1500 * time.Millisecond)
	tab.Resume(tab.order[0])
	finish()
	tab.WaitReady()
}

// killNodes starts the calls after the other nodes have noticed the failures, so that no request is lost on its way.
// A client with discovery has learned the nodes before, and still takes them for alive.
func killNodes(tab *table, t *testing.T, start, finish func()) {
	dead := tab.order[:numDead]
	tab.Kill9(dead...)
	tab.WaitReady()
	start()
	finish()
	tab.Restart(dead...)
	tab.WaitReady()
	_, err := workload.WaitForHandoff(t.Context(), tab.reference, 2*proctest.WaitTimeout)
	must(t, err)
}

func (a recordedAttempt) isAt(address string) bool { return strings.HasSuffix(a.Address, address) }

func failedWith(reason string) func(recordedAttempt) bool {
	return func(a recordedAttempt) bool { return a.Reason == reason }
}

func metSlowNode(c *cell) error {
	slow := c.addressesOf(c.driver)[0]
	if c.link != nil {
		slow = c.link.address()
	}
	return atLeast("attempts that the slow node delayed", c.countAttempts(func(a recordedAttempt) bool {
		return a.isAt(slow) && (a.Reason == "ABANDONED" || a.Ms >= 1000)
	}), 1)
}

func metQuota(c *cell) error {
	return atLeast("attempts that the quota rejected or delayed", c.countAttempts(func(a recordedAttempt) bool {
		return a.Reason == "RATE_QUOTA" || c.kind.name == "delete" && a.Ms >= 1000 // nodes hold a delete instead
	}), 1)
}

func lackedOwner(c *cell) error {
	const replicas = 3 // or more
	for _, k := range c.keys {
		owners := c.preferenceList(c.T, c.bucket, k)[:replicas]
		if slices.ContainsFunc(owners, func(node int) bool { return slices.Contains(c.order[:numDead], node) }) {
			return nil
		}
	}
	return errors.New("no item had a dead owner")
}
