package quorum

import (
	"testing"

	"github.com/starling-db/starling/test/fake/invariantstest"
)

func TestInvariantsOfPut(t *testing.T) {
	p := NewPut(PutPlan{N: 3, W: 2, ReplicaUp: []bool{true, true, false, true}})
	p.Ack(3)
	invariantstest.WantViolation(t, "written twice", func() { p.send(3, 1) })
	invariantstest.WantViolation(t, "1 acknowledgments", func() { p.assertCount(Count{Received: 2, Live: 3}) })
}
