package integration

import (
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

// A coordinator that crashes during a Paxos round leaves its proposal on some owners and stores no
// hints. One linearizable read must make the owners converge, even if a majority already agrees.
func TestLinearizableReadRepairsOwners(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 3, Configure: func(_ int, cfg *config.Config) { cfg.RepairInterval = 0 },
		})
		c.createLinearizableBucket("registers")
		bucket := c.lookUpBucket(0, "registers").GetId()
		written := causal.NewHLC(time.Now().Add(-2*time.Second).UnixMilli(), 0)
		ballot := causal.Ballot{Number: uint64(written), Actor: 9}
		accept := register.Message[causal.State]{
			Kind: register.Accept, Ballot: ballot,
			Value: causal.ApplyRegisterWrite(
				causal.State{}, causal.Dot{Actor: 9, HLC: written}, causal.Write{Value: []byte("a")}, 0,
			).WithBallot(ballot),
		}
		c.SetLinkDelay(2, 0, 20*time.Millisecond) // node 2 answers last
		for name, acceptedBy := range map[string][]int{
			"late owner is stale":       {0, 1},
			"coordinator is stale":      {1, 2},
			"late owner has a proposal": {2},
		} {
			item := storage.Key{Bucket: bucket, Token: uint64(ring.TokenOf(bucket, []byte(name))), Partition: []byte(name)}
			for _, i := range acceptedBy {
				answer, commit, err := c.Node(i).Store().Acceptor().StartVote(t.Context(),
					storage.VoteRequest{Key: item, Group: 3, Message: accept})
				if must(t, err); !answer.Granted {
					t.Fatalf("%s: node %d rejected the proposal", name, i)
				}
				must(t, commit.Wait(t.Context()))
			}
			c.get(0, &pb.GetRequest{Bucket: "registers", Key: key(name, "")})
			for i := range c.Size() {
				c.Eventually(name+": "+c.Name(i)+" stores the value", func() bool {
					state, err := c.Node(i).Store().Get(t.Context(), item)
					must(t, err)
					return len(state.Versions) == 1 && string(state.Versions[0].Value) == "a"
				})
			}
		}
	})
}
