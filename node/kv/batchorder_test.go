package kv

import "testing"

// modelItem identifies the puts that set an item's value and its TTL. Zero means none.
type modelItem struct{ value, ttl int }

// apply executes a put. A condition holds if the item is unchanged and the context is fresh.
func (m *modelItem) apply(p repeatedPut, freshContext bool) {
	conditionHolds := freshContext && m.value == 0
	if p.conditional && !conditionHolds {
		return
	}
	if !p.keepsTTL || m.value == 0 {
		m.ttl = p.index
	}
	m.value = p.index
}

// For every sequence of five puts, the plan must have the same effect as executing all of them.
func TestPutOrderMatchesSequentialPuts(t *testing.T) {
	for bits := range 1 << 11 {
		fresh := bits>>10 == 1
		var puts []repeatedPut
		for i := range 5 {
			puts = append(puts, repeatedPut{index: i + 1, conditional: bits>>i&1 == 1, keepsTTL: bits>>(5+i)&1 == 1})
		}
		var order putOrder
		order.addKey(puts)
		skipped := map[int]bool{}
		for _, pair := range order.replaced {
			skipped[pair.earlier] = true
		}
		var got, want modelItem
		for _, p := range puts {
			want.apply(p, fresh)
			if !skipped[p.index] {
				got.apply(p, fresh)
			}
		}
		if got != want || len(order.replaced)+len(order.rounds) != len(puts)-1 {
			t.Fatalf("%+v: the plan %+v results in %+v, want %+v", puts, order, got, want)
		}
		if unconditional := bits&0b11111 == 0; unconditional && len(order.rounds) > 1 {
			t.Fatalf("%+v: the plan %+v executes more than two puts", puts, order)
		}
	}
}
