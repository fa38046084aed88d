package admission

import (
	"errors"
	"testing"

	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// WaitChange calls have their own limit and do not occupy the slots of regular requests.
func TestWaitChangeTakesNoRequestSlot(t *testing.T) {
	g, ctx := newGate(false), userContext(t, "ann")
	enter := func() (done func(error) error, err error) {
		_, done, err = g.Enter(ctx, pb.KV_WaitChange_FullMethodName, &pb.WaitChangeRequest{})
		return done, err
	}
	var ends []func(error) error
	for range MaxWaitChangeCalls {
		done, err := enter()
		if err != nil {
			t.Fatalf("after %d calls: %v", len(ends), err)
		}
		ends = append(ends, done)
	}
	if requests, _ := g.InFlight(); requests != 0 {
		t.Errorf("%d requests count as running", requests)
	}
	if _, err := enter(); rpcerr.From(err).Reason != pb.Reason_REASON_OVERLOADED {
		t.Errorf("call above the limit: %v", err)
	}
	if err := ends[0](errors.New("no luck")); err == nil {
		t.Error("the error of a call is lost")
	}
	if done, err := enter(); err != nil {
		t.Errorf("call after a slot was freed: %v", err)
	} else if err := done(nil); err != nil {
		t.Error(err)
	}
	for _, end := range ends[1:] {
		if err := end(nil); err != nil {
			t.Fatal(err)
		}
	}
}
