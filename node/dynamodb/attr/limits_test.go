package attr

import (
	"errors"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
)

func TestExactLimits(t *testing.T) {
	for excess := range 2 {
		list, object := Int(1), Int(1)
		for range 31 + excess {
			list = ListOf([]Value{list})
			object = Item{"k": object}.AsValue()
		}
		text := strings.Repeat("x", 400<<10-1+excess)
		for name, item := range map[string]Item{
			"list depth":  {"a": list},
			"map depth":   {"a": object},
			"string size": {"a": {Type: String, Text: text}},
			"binary size": {"a": {Type: Binary, Text: text}},
			"name length": {text[:65535+excess]: Int(1)},
		} {
			_, parseErr := ParseItem(item.Encode())
			for _, err := range []error{parseErr, item.Validate()} {
				if (err != nil) != (excess > 0) {
					t.Errorf("%s, %d over the limit: got %v", name, excess, err)
				}
			}
		}
	}
}

func TestValidateRejectsIncompleteItems(t *testing.T) {
	for _, item := range []Item{{"a": {}}, {"": Int(1)}, {"\xff": Int(1)}} {
		if item.Validate() == nil {
			t.Errorf("accepted %v", item)
		}
	}
}

func TestSubstitutionsLimit(t *testing.T) {
	values := Item{}
	for _, name := range strings.Fields(":a :b :c :d :e") {
		values[name] = Value{Type: String, Text: strings.Repeat("x", 400_000)}
	}
	if err := new(Substitutions).UnmarshalJSON(values.Encode()); err != nil {
		t.Error(err)
	}
	values[":f"] = values[":a"]
	if err := new(Substitutions).UnmarshalJSON(values.Encode()); !errors.Is(err, ErrSubstitutionsTooLarge) {
		t.Errorf("got %v", err)
	}
}

// checkRejection checks that parsing prefix followed by count copies of repeated fails with want,
// and allocates at most maxBytes.
func checkRejection(t *testing.T, prefix, repeated string, count int, want error, maxBytes uint64) {
	t.Helper()
	data := itemJSONWith(prefix + strings.Repeat(repeated, count))
	allocated, err := measureParse(data)
	if !errors.Is(err, want) || allocated > maxBytes {
		t.Errorf("%s%s...: got %v after allocating %d bytes", prefix, repeated, err, allocated)
	}
}

func TestOversizedInputAllocatesLittle(t *testing.T) {
	checkRejection(t, ``, `{"L":[`, 1<<17, errTooDeep, 128<<10)
	checkRejection(t, ``, `{"M":{"k":`, 1<<17, errTooDeep, 128<<10)
	checkRejection(t, `{"S":"`, `x`, 1<<20, ErrTooLarge, 128<<10)
	checkRejection(t, `{"N":"`, `0`, 1<<20, ErrTooLarge, 128<<10)
	checkRejection(t, `{"SS":[`, `"",`, 1<<18, errDuplicateElement, 128<<10)
	checkRejection(t, `{"S":"`, `abcdefg\n`, 1<<18, ErrTooLarge, 4<<20)
}

// One-byte elements are the worst case, because a valid item can have about 400,000 of them.
func TestManySmallElementsAllocateBoundedMemory(t *testing.T) {
	long.Test(t)
	checkRejection(t, `{"L":[`, `{"S":""},`, 4<<20, ErrTooLarge, 24<<20)
	checkRejection(t, `{"SS":[`, `"a",`, 4<<20, ErrTooLarge, 8<<20)
}
