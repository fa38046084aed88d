package transport

import (
	"testing"

	"github.com/starling-db/starling/test/fake/invariantstest"
)

func TestInvariantsOfRequestBudget(t *testing.T) {
	for _, released := range []int{9, 11} {
		s := &Server{inFlight: 1, inFlightBytes: 10}
		invariantstest.WantViolation(t, "0 peer requests hold", func() { s.release(released) })
	}
}
