package inflight

import (
	"testing"

	"github.com/starling-db/starling/test/fake/invariantstest"
)

func TestInvariantsOfReservation(t *testing.T) {
	var r Reservation
	r.TryGrow(NewMemoryPool(10), 1)
	invariantstest.WantViolation(t, "another pool", func() { r.TryGrow(NewMemoryPool(10), 2) })
}
