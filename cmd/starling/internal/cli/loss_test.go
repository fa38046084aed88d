package cli

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

type recordedLoss struct {
	Time             time.Time
	Kind, Datacenter string
	Nodes            []string
	Buckets          []struct {
		Name, Loss string
		SafeBefore time.Time `json:"safe_before"`
	}
}

func (c cli) recordedLosses(t *testing.T) []recordedLoss {
	t.Helper()
	var history struct{ Losses []recordedLoss }
	if err := json.Unmarshal([]byte(c.mustRun(t, "cluster", "history", "-o", "json")), &history); err != nil {
		t.Fatal(err)
	}
	return history.Losses
}

// A rebalance that loses only weak writes commits by itself, so the record has to precede it.
func TestEvacuateRecordsLossBeforeRebalance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startRegions(t, "eu eu us")
		c.mustRunLines(t, "bucket create linear --conflict linearizable", "set k v")
		time.Sleep(time.Minute) // the lag is known after a watermark round
		c.stopNodes(3)
		lostAt := time.Now()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c.cluster.InterceptReplies(func(_ context.Context, method string, _ any) error {
			if method == "PlanChanges" {
				cancel()
			}
			return nil
		})
		cli{cluster: c.cluster, ctx: ctx}.run(t, strings.Fields(evacuateUS)...)
		losses := c.recordedLosses(t)
		if len(losses) != 1 || len(losses[0].Buckets) != 1 {
			t.Fatalf("before the rebalance, the records are %+v", losses)
		}
		loss, b := losses[0], losses[0].Buckets[0]
		if lag := lostAt.Sub(b.SafeBefore); loss.Kind != "evacuate" || loss.Datacenter != "us" || loss.Nodes[0] != "n3" ||
			b.Name != "default" || b.Loss != "weak_writes" || lag < 0 || lag > 5*time.Second {
			t.Errorf("n3 stopped at %v, and the record is %+v", lostAt, loss)
		}
		c.mustRunLines(t, evacuateUS, evacuateUS)
		if again := c.recordedLosses(t); len(again) != 1 || !again[0].Time.Equal(loss.Time) {
			t.Errorf("after repeating the command, the records are %+v", again)
		}
		c.wantLine(t, "cluster history", cmdenv.ExitOK, "Loss of n3", "(evacuate us)", "weak writes since")
	})
}
