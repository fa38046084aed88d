package metadata

import (
	"errors"
	"testing"
)

func TestTouchNeedsAllNodes(t *testing.T) {
	c := bootstrapCluster(t, 3)
	announce := func(featureLevel uint32) NodeAttributes {
		a := c.attributes(nodeID(1))
		a.FeatureLevel = featureLevel
		if err := c.node(1).SetSelf(t.Context(), a); err != nil {
			t.Fatal(err)
		}
		c.converge(t)
		return a
	}
	old := announce(FeatureLinearizable)
	if err := c.node(0).EnableTouchFeature(t.Context()); !errors.As(err, new(*UnsupportedFeatureError)) {
		t.Fatalf("with an older member: %v", err)
	}
	announce(FeatureTouch)
	if err := c.node(0).EnableTouchFeature(t.Context()); err != nil {
		t.Fatalf("after the upgrade: %v", err)
	}
	if c.node(0).Snapshot().CheckCompatible(old) == nil {
		t.Error("an older node can still join")
	}
}
