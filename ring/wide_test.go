package ring

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

func TestPlacementLimits(t *testing.T) {
	if Centers(nil).Fault(MaxReplicas+1) == "" {
		t.Error("eight replicas without a placement are valid")
	}
	for _, c := range []Centers{
		{"a": 8}, {"a": 7, "b": 7, "c": 2}, {"a": 1, "b": 1, "c": 1, "d": 1, "e": 1, "f": 1, "g": 1, "h": 1},
	} {
		if c.Fault(c.Replicas()) == "" {
			t.Errorf("%v is valid", c)
		}
	}
}

// A bucket moves through wide and narrow placements, some of which lack nodes.
func TestWideGroups(t *testing.T) {
	r := rand.New(rand.NewPCG(15, 1))
	for range 20 {
		members := randomMultiDCMembers(r)
		e := Genesis(mustPlan(t, PlanInput{Members: members, Partitions: 8, Replicas: min(MaxReplicas, len(members))}))
		for _, c := range []Centers{
			{"d0": 3, "d1": 3, "d2": 3}, {"d0": 7, "d1": 7, "d3": 1}, {"x": 5, "y": 5}, {"d0": 2},
		} {
			next, resize := e.Base.Renumber(e.Base.Version()+1), Resize{Bucket: 1000, Made: 3, To: c.Replicas(), Centers: c}
			if _, err := e.Preview(next, nil, resize); err != nil {
				t.Fatal(err)
			}
			joint, err := e.Begin(next, resize)
			if err != nil {
				t.Fatal(err)
			}
			if e, err = joint.Commit(); err != nil {
				t.Fatal(err)
			}
			if got, want := e.Owners(0, e.Columns()), oraclePlacement(next, 0, c, 1); !sameSet(got, want) {
				t.Fatalf("%v has the owners %v, want %v", c, got, want)
			}
			checkWideEncodings(t, joint)
			checkWideEncodings(t, e)
		}
	}
}

// checkWideEncodings checks that e has exactly one encoding.
func checkWideEncodings(t *testing.T, e *Epoch) {
	t.Helper()
	encoded := AppendEpoch(nil, e)
	decoded, err := DecodeEpoch(encoded)
	if err != nil || !bytes.Equal(AppendEpoch(nil, decoded), AppendEpoch(nil, e)) {
		t.Fatalf("the epoch has changed: %v", err)
	}
	encoded[0] ^= wideGroupsFormat ^ datacenterReplicasFormat
	if _, err := DecodeEpoch(encoded); err == nil {
		t.Fatalf("the epoch has a second encoding in format %d", encoded[0])
	}
}
