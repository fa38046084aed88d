package metadata

import (
	"errors"
	"testing"
)

func TestTransactionsNeedAllNodes(t *testing.T) {
	c := bootstrapCluster(t, 3)
	old := c.attributes(nodeID(1))
	old.FeatureLevel = FeatureTransactions - 1
	upgraded := old
	upgraded.FeatureLevel = FeatureTransactions
	for _, a := range []NodeAttributes{old, upgraded} {
		if err := c.node(1).SetSelf(t.Context(), a); err != nil {
			t.Fatal(err)
		}
		c.converge(t)
		err := c.node(0).Catalog().EnableTransactions(t.Context())
		snap, want := c.node(0).Snapshot(), a.FeatureLevel == FeatureTransactions
		if _, ok := snap.TxnRecordBucket(); ok != want || errors.As(err, new(*UnsupportedFeatureError)) == want {
			t.Errorf("level %d: enabled = %v, error %v", a.FeatureLevel, ok, err)
		}
		if err := snap.CheckCompatible(old); (err != nil) != want {
			t.Errorf("level %d: admitting an older node: %v", a.FeatureLevel, err)
		}
	}
}
