package integration

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// registers is a cluster with the linearizable bucket "line", whose items all have the partition key "p".
type registers struct {
	*cluster
	bucket uint64
}

func newRegisters(t *testing.T, o testcluster.Options, n uint32, repairInterval time.Duration) *registers {
	o.Configure = func(_ int, cfg *config.Config) {
		cfg.Partitions, cfg.RepairInterval = smallPartitionCount, repairInterval
	}
	c := newCluster(t, o)
	c.createBucket(&pb.Bucket{Name: "line", N: n, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR})
	return &registers{c, c.lookUpBucket(0, "line").GetId()}
}

func (c *registers) item(partition, sort string) storage.Key {
	token := uint64(ring.TokenOf(c.bucket, []byte(partition)))
	return storage.Key{Bucket: c.bucket, Token: token, Partition: []byte(partition), Sort: []byte(sort)}
}

// abandonedWrite is the first write of an item, whose coordinator has crashed.
type abandonedWrite struct {
	item  storage.Key
	group int
	register.Message[causal.State]
}

// prepare lets the given owners promise the ballot of a new write, none of which may have a value.
func (c *registers) prepare(item storage.Key, group int, value string, owners ...int) abandonedWrite {
	time.Sleep(time.Millisecond)
	now := causal.NewHLC(time.Now().UnixMilli(), 0)
	w := abandonedWrite{item, group, register.Message[causal.State]{Kind: register.Prepare, Ballot: causal.Ballot{Number: uint64(now), Actor: 9}}}
	c.deliver(w, owners...)
	w.Kind = register.Accept
	w.Value = causal.ApplyRegisterWrite(causal.State{}, causal.Dot{Actor: 9, HLC: now}, causal.Write{Value: []byte(value)}, 0).WithBallot(w.Ballot)
	return w
}

func (c *registers) deliver(w abandonedWrite, owners ...int) {
	c.t.Helper()
	for _, i := range owners {
		reply, commit, err := hooks(c.Node(i)).StartVote(c.t.Context(), storage.VoteRequest{Key: w.item, Group: w.group, Message: w.Message})
		if must(c.t, err); !reply.Granted || w.Kind == register.Prepare && !reply.Accepted.IsZero() {
			c.t.Fatalf("%s answers %+v to the ballot %v", c.Name(i), reply, w.Ballot)
		}
		must(c.t, commit.Wait(c.t.Context()))
	}
}

// repairTo merges the value of a write into a replica, as anti-entropy would.
func (c *registers) repairTo(w abandonedWrite, owner int) {
	merge := storage.MergeRequest{Key: w.item, Policy: causal.Linear, State: w.Value, Group: w.group}
	must(c.t, c.Node(owner).Store().Merge(c.t.Context(), []storage.MergeRequest{merge})[0])
}

// linearizableReads has the ways to read the item with a partition key and no sort key through a node.
var linearizableReads = map[string]func(c *registers, at int, partition string) []string{
	"get": func(c *registers, at int, partition string) []string {
		return valuesOf(c.get(at, &pb.GetRequest{Bucket: "line", Key: key(partition, "")}).GetVersions())
	},
	"batch": func(c *registers, at int, partition string) []string {
		resp, err := c.KV(at).BatchGet(c.t.Context(), &pb.BatchGetRequest{Bucket: "line", Keys: []*pb.ItemKey{key(partition, "")}})
		if must(c.t, err); resp.GetResults()[0].GetError() != nil {
			c.t.Fatal(resp.GetResults()[0].GetError())
		}
		return valuesOf(resp.GetResults()[0].GetOk().GetVersions())
	},
	"query": func(c *registers, at int, partition string) (values []string) {
		resp, err := c.KV(at).Query(c.t.Context(), &pb.QueryRequest{Bucket: "line", PartitionKey: []byte(partition)})
		must(c.t, err)
		for _, item := range resp.GetItems() {
			values = append(values, valuesOf(item.GetVersions())...)
		}
		return values
	},
	"failed condition": func(c *registers, at int, partition string) []string {
		req := linearizablePut("line", partition, "other")
		req.Condition = &pb.Condition{Is: &pb.Condition_Absent{Absent: true}}
		resp, err := c.KV(at).Change(c.t.Context(), req)
		must(c.t, err)
		return valuesOf([]*pb.Version{resp.GetPresent()})
	},
}

func forEachLinearizableRead(t *testing.T, test func(t *testing.T, read func(*registers, int, string) []string)) {
	for name, read := range linearizableReads {
		t.Run(name, func(t *testing.T) { testcluster.Test(t, func(t *testing.T) { test(t, read) }) })
	}
}

// Two owners hold the same unfinished write, but one of them has first promised a ballot that the third has accepted.
func TestCopyWithoutVoteIsNotChosen(t *testing.T) {
	forEachLinearizableRead(t, func(t *testing.T, read func(*registers, int, string) []string) {
		c := newRegisters(t, testcluster.Options{Nodes: 3}, 3, 0)
		c.SetDistance([]int{0, 1}, []int{2}, 20*time.Millisecond)
		time.Sleep(10 * time.Second) // lets the nodes measure that, and verify their leaves
		for at, partition := range []string{"read by the voter", "read by the other"} {
			first := c.prepare(c.item(partition, ""), 3, "first", 0, 1)
			c.deliver(first, 0)
			c.deliver(c.prepare(c.item(partition, ""), 3, "second", 1, 2), 2)
			c.repairTo(first, 1)
			c.checkLinearizableRead(2, "line", partition, read(c, at, partition)...)
		}
	})
}

// checkValueSurvivesRebalance applies changes without the holder of a proposal that does not derive from the value "first".
// It reads that value, and checks that the holder's return does not undo it.
func (c *registers) checkValueSurvivesRebalance(
	holder, reader int, read func(*registers, int, string) []string, changes ...*pb.RingChange,
) {
	c.t.Helper()
	must(c.t, c.stageRingChanges(reader, changes...))
	c.Isolate(holder)
	resp, err := c.Admin(reader).ApplyChanges(c.t.Context(), &pb.ApplyChangesRequest{})
	must(c.t, err)
	c.Stop(holder)
	c.Heal()
	c.waitRebalanced(reader, resp.GetEpoch()+1)
	if got := read(c, reader, "p"); !slices.Equal(got, []string{"first"}) {
		c.t.Fatalf("without %s, the item has %q", c.Name(holder), got)
	}
	c.Start(holder)
	c.Eventually("the holder has the ring", func() bool { return c.Node(holder).Epoch().Number > resp.GetEpoch() })
	time.Sleep(10 * time.Second) // lets it stream
	c.checkLinearizableRead(holder, "line", "p", "first")
}

// A new owner streams an unfinished write, and forms a majority for it that a higher ballot has never met.
func TestNewOwnerDoesNotChooseOldProposal(t *testing.T) {
	forEachLinearizableRead(t, func(t *testing.T, read func(*registers, int, string) []string) {
		c := newRegisters(t, testcluster.Options{Nodes: 3, SpareNodes: 1}, 3, 0)
		c.deliver(c.prepare(c.item("p", ""), 3, "first", 0, 1), 0)
		c.deliver(c.prepare(c.item("p", ""), 3, "second", 1, 2), 2)
		c.startSpareNodes(3)
		c.checkValueSurvivesRebalance(2, 0, read, c.ringChange(pb.RingChange_KIND_ADD, 3), c.ringChange(pb.RingChange_KIND_LEAVE, 1))
	})
}

// Two of five owners have accepted an unfinished write, and become a majority of three.
func TestFewerOwnersDoNotChooseOldProposal(t *testing.T) {
	forEachLinearizableRead(t, func(t *testing.T, read func(*registers, int, string) []string) {
		c := newRegisters(t, testcluster.Options{Nodes: 5}, 5, 0)
		o, _ := c.Owners("line", []byte("p"))
		c.deliver(c.prepare(c.item("p", ""), 5, "first", o[0], o[1], o[3]), o[0], o[1])
		c.deliver(c.prepare(c.item("p", ""), 5, "second", o[2], o[3], o[4]), o[2])
		c.checkValueSurvivesRebalance(o[2], o[0], read, replicationChange("line", 3))
	})
}

// An owner starts with a clock that is a day ahead, and learns of a rebalance before the clock is corrected.
func TestFastClockDoesNotOutlastCorrection(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newRegisters(t, testcluster.Options{Nodes: 3, SpareNodes: 1}, 3, costRepairInterval)
		c.startSpareNodes(3)
		must(t, c.stageRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3), c.ringChange(pb.RingChange_KIND_LEAVE, 1)))
		c.Isolate(2)
		resp, err := c.Admin(0).ApplyChanges(t.Context(), &pb.ApplyChangesRequest{})
		must(t, err)
		c.Crash(2)
		c.waitRebalanced(0, resp.GetEpoch()+1)
		c.SetClockOffset(2, 24*time.Hour)
		c.Heal()
		c.Start(2)
		c.Eventually("the owner has the ring", func() bool { return c.Node(2).Epoch().Number > resp.GetEpoch() })
		c.SetClockOffset(2, 0)

		time.Sleep(2 * costSettleTime)
		c.load("p")
		c.checkCheapReads("after the correction", 2, "p")
	})
}
