package client

import (
	"reflect"
	"testing"
)

// Programs may compare these types with ==, so a new slice or map field would break their builds.
func TestTypesStayComparable(t *testing.T) {
	for _, v := range []any{NodeTroubles{}, BucketChange{}, SlowRequest{}, SelfHealingChange{}} {
		if !reflect.TypeOf(v).Comparable() {
			t.Errorf("%T is not comparable", v)
		}
	}
}
