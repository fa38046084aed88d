package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// The cluster is in the middle of its conversion: only n2 encrypts.
func TestHealingUsesNoSpareWithoutDataKey(t *testing.T) {
	key := newDataKeyFile(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1, Configure: func(i int, cfg *config.Config) {
			if i == 1 {
				cfg.DataKey = key
			}
		}})
		c.startSpareNodes(3)
		findings, err := doctor.RunChecks(t.Context(), c.Client())
		must(t, err)
		for _, want := range []string{"(off: n1, n3, n4; on: n2)", "n4 as a spare, because the cluster encrypts"} {
			if !slices.ContainsFunc(findings, func(f doctor.Finding) bool { return strings.Contains(f.Message, want) }) {
				t.Errorf("doctor does not report %q: %v", want, findings)
			}
		}

		c.Crash(2)
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "n4 has not reported a data key")
		if c.Node(3).Store().Identity().HasCluster() {
			t.Error("the spare has stored the cluster's metadata")
		}

		c.Stop(3)
		c.Configure(3, func(cfg *config.Config) { cfg.DataKey = key })
		c.Start(3)
		c.waitMembers(0, 1, 3)
	})
}

func TestOnlyNodesWithDataKeyJoinAutomatically(t *testing.T) {
	key := newDataKeyFile(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 2, Configure: func(i int, cfg *config.Config) {
			if cfg.AutoJoin = i >= 3; i != 4 {
				cfg.DataKey = key
			}
		}})
		c.Start(3)
		c.Start(4)
		c.waitMembers(0, 1, 2, 3)
		time.Sleep(30 * time.Second)
		c.waitMembers(0, 1, 2, 3)
	})
}
