package register

import (
	"testing"

	"github.com/starling-db/starling/test/fake/invariantstest"
)

func TestInvariantsOfRegister(t *testing.T) {
	withoutPromise := Register[int]{Accepted: Ballot{Number: 9}}
	invariantstest.WantViolation(t, "lower ballot", func() { withoutPromise.Accept(Ballot{Number: 8}, 1, 0) })
}
