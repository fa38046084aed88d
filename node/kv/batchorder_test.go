package kv

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/metadata"
)

// modelItem has the index of the put that set an item's value, or zero, and the item's TTL.
type modelItem struct {
	value int
	ttl   time.Duration
}

// apply executes a put. A condition holds if the item is unchanged and the context is fresh.
func (m *modelItem) apply(p repeatedPut, freshContext bool) {
	conditionHolds := freshContext && m.value == 0
	if p.conditional && !conditionHolds {
		return
	}
	if !p.keepsTTL || m.value == 0 {
		m.ttl = p.ttl
	}
	m.value = p.index
}

// For every sequence of five puts, the plan must have the same effect as executing all of them.
func TestPutOrderMatchesSequentialPuts(t *testing.T) {
	for bits := range 1 << 12 {
		fresh := bits>>10&1 == 1
		var puts []repeatedPut
		for i := range 5 {
			puts = append(puts, repeatedPut{
				index: i + 1, conditional: bits>>i&1 == 1, keepsTTL: bits>>(5+i)&1 == 1, ttl: time.Duration(i + 1),
			})
		}
		order := putOrder{mayInheritTTL: bits>>11 == 1}
		order.addKey(puts)
		skipped := map[int]bool{}
		for _, pair := range order.replaced {
			skipped[pair.earlier] = true
		}
		var got, want modelItem
		for _, p := range puts {
			want.apply(p, fresh)
			for _, heir := range order.heirs {
				if heir.index == p.index {
					p = heir
				}
			}
			if !skipped[p.index] {
				got.apply(p, fresh)
			}
		}
		if got != want || len(order.replaced)+len(order.rounds) != len(puts)-1 {
			t.Fatalf("%+v: the plan %+v results in %+v, want %+v", puts, order, got, want)
		}
		maxPuts := 2
		if order.mayInheritTTL {
			maxPuts = 1
		}
		if unconditional := bits&0b11111 == 0; unconditional && len(order.rounds) >= maxPuts {
			t.Fatalf("%+v: the plan %+v executes more than %d puts", puts, order, maxPuts)
		}
	}
}

func TestInheritedTTLIgnoresBucketDefault(t *testing.T) {
	for _, ttl := range []time.Duration{0, time.Minute} {
		for _, keep := range []bool{false, true} {
			gotTTL, gotKeep, err := resolveWriteTTL(&metadata.Bucket{TTL: time.Hour}, writeTTLProto(ttl, keep))
			if gotTTL != ttl || gotKeep != keep || err != nil {
				t.Errorf("got %v, %v, %v; want %v, %v", gotTTL, gotKeep, err, ttl, keep)
			}
		}
	}
}
