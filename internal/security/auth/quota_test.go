package auth

import (
	"errors"
	"maps"
	"testing"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestQuotasMerge(t *testing.T) {
	var clock causal.HLC
	a, b := newManager(t, 1, &clock, nil), newManager(t, 2, &clock, nil)
	set := func(m *Manager, user string, requests uint64) {
		if _, err := m.SetQuota(&pb.SetUserQuotaRequest{User: user, RequestsPerSecond: &requests}); err != nil {
			t.Fatal(err)
		}
	}
	set(a, "changed", 9)
	set(a, "removed", 9)
	set(a, "kept", 3)
	set(b, "changed", 5)
	set(b, "removed", 0)
	a.mustGrantOrRevoke(t, false, &pb.Grant{To: "kept", Right: pb.Right_RIGHT_VIEW})
	fromA, fromB := a.EncodedDocument(), b.EncodedDocument()
	if err := errors.Join(a.Merge(fromB), b.Merge(fromA)); err != nil {
		t.Fatal(err)
	}
	want := map[string]Quota{"changed": {RequestsPerSecond: 5}, "kept": {RequestsPerSecond: 3}}
	if !maps.Equal(a.Quotas(), want) || a.Fingerprint() != b.Fingerprint() {
		t.Errorf("the nodes have %v and %v, want %v", a.Quotas(), b.Quotas(), want)
	}
}
