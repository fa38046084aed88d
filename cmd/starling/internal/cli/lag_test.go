package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// JSON output lists all partitions, and omits the lag of nodes that report none.
func TestLagInJSON(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, 2)
		exchange := int64(0)
		cluster.InterceptReplies(fakeLags(map[string]*pb.NodeLag{"n2": {
			Severity: pb.Severity_SEVERITY_YELLOW, Rebuilding: 3, Hints: 4, OldestHintMs: 5,
			ExchangeMs: &exchange, Mended: 6,
			Setback: "n1 did not take part in the watermark round", SetbackPartitions: 7,
			Worst: &pb.PartitionLag{
				N: 3, Partition: 17, AgeMs: 1500, Rebuilding: true,
				Reason: "n1 did not take part in the watermark round",
			},
			Findings: []*pb.LagFinding{{Severity: pb.Severity_SEVERITY_YELLOW, What: "so it is", Why: "because"}},
		}}))
		c := cli{cluster: cluster}
		var got struct {
			Nodes []struct {
				Name string          `json:"name"`
				Lag  json.RawMessage `json:"lag"`
			} `json:"nodes"`
			Lags []json.RawMessage `json:"partition_lags"`
		}
		if err := json.Unmarshal([]byte(c.mustRun(t, "status", "--partitions", "-o", "json")), &got); err != nil {
			t.Fatal(err)
		}
		const want = `{"severity":"yellow","findings":[{"severity":"yellow","what":"so it is","why":"because"}],` +
			`"worst":{"n":3,"partition":17,"age_ms":1500,"rebuilding":true,"reason":"n1 did not take part in the watermark round"},` +
			`"rebuilding":3,"hints":4,"oldest_hint_ms":5,"exchange_ms":0,"mended":6,"setback":"n1 did not take part in the watermark round","setback_partitions":7}`
		if got.Nodes[0].Lag != nil || string(got.Nodes[1].Lag) != want {
			t.Errorf("%s\nand %s\nwant nothing and %s", got.Nodes[0].Lag, got.Nodes[1].Lag, want)
		}
		const first = `{"n":3,"partition":17,"age_ms":1860000,"rebuilding":false,"reason":"n2 did not take part in the watermark round: the node is down"}`
		const tableRows = 20 // JSON is not limited to the rows of the table
		if len(got.Lags) <= tableRows || string(got.Lags[0]) != first {
			t.Errorf("%d partitions: %s", len(got.Lags), got.Lags)
		}
		if out := c.mustRun(t, "status", "-o", "json"); strings.Contains(out, "partition_lags") {
			t.Errorf("partition lags were printed without --partitions: %s", out)
		}
	})
}
