package sortkey_test

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/starling-db/starling/client/sortkey"
)

func Example() {
	at := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	// Order by region, then newest first, then by ID.
	key := sortkey.Tuple(sortkey.Text("eu"), sortkey.Descending(sortkey.Time(at)), sortkey.Int(42))

	d := sortkey.NewDecoder(key)
	fmt.Println(d.Text(), d.Descending().Time(), d.Int(), d.Finish())
	// Output: eu 2026-03-01 12:00:00 +0000 UTC 42 <nil>
}

func TestEncodingsAreStable(t *testing.T) {
	for want, got := range map[string][]byte{
		"0000000000000102":         sortkey.Uint(258),
		"7fffffffffffffff":         sortkey.Int(-1),
		"bff0000000000000":         sortkey.Float(1),
		"400fffffffffffff":         sortkey.Float(-1),
		"0000000000000000":         sortkey.Float(math.NaN()),
		"800000000000000100000002": sortkey.Time(time.Unix(1, 2)),
		"6100ff0001":               sortkey.Text("a\x00"),
		"00019efffe":               sortkey.Tuple(sortkey.Text(""), sortkey.Descending(sortkey.Text("a"))),
	} {
		if hex.EncodeToString(got) != want {
			t.Errorf("got %x, want %s", got, want)
		}
	}
}

// codec describes an element type. compare is the reference order.
type codec[T any] struct {
	encode  func(T) []byte
	decode  func(*sortkey.Decoder) T
	compare func(a, b T) int
}

var (
	uints  = codec[uint64]{sortkey.Uint, (*sortkey.Decoder).Uint, cmp.Compare[uint64]}
	ints   = codec[int64]{sortkey.Int, (*sortkey.Decoder).Int, cmp.Compare[int64]}
	floats = codec[float64]{sortkey.Float, (*sortkey.Decoder).Float, cmp.Compare[float64]}
	times  = codec[time.Time]{sortkey.Time, (*sortkey.Decoder).Time, time.Time.Compare}
	texts  = codec[string]{sortkey.Text, (*sortkey.Decoder).Text, cmp.Compare[string]}
)

// checkOrder checks the order, prefix and round-trip properties for all pairs of values.
func (c codec[T]) checkOrder(t *testing.T, values ...T) {
	for _, a := range values {
		for _, b := range values {
			x, y, want := c.encode(a), c.encode(b), c.compare(a, b)
			if bytes.Compare(x, y) != want || bytes.HasPrefix(x, y) != (want == 0) {
				t.Fatalf("%v and %v compare as %d, but are encoded as %x and %x", a, b, want, x, y)
			}
			// The second elements have the opposite order, and must not affect the result.
			x, y = sortkey.Tuple(sortkey.Descending(x), x), sortkey.Tuple(sortkey.Descending(y), y)
			if bytes.Compare(x, y) != -want {
				t.Fatalf("the descending tuples of %v and %v are misordered: %x and %x", a, b, x, y)
			}
			d := sortkey.NewDecoder(x)
			first, second := c.decode(d.Descending()), c.decode(d)
			if err := d.Finish(); err != nil || c.compare(first, a) != 0 || c.compare(second, a) != 0 {
				t.Fatalf("%v was decoded as %v and %v, with error %v", a, first, second, err)
			}
		}
	}
}

func checkAllTypes(t *testing.T, a, b uint64, x, y string) {
	uints.checkOrder(t, a, b)
	ints.checkOrder(t, int64(a), int64(b))
	floats.checkOrder(t, math.Float64frombits(a), math.Float64frombits(b))
	times.checkOrder(t, time.Unix(0, int64(a)), time.Unix(0, int64(b)), time.Unix(int64(a)/2, int64(b)))
	texts.checkOrder(t, x, y, x+y)
}

func TestOrderOfEdgeCases(t *testing.T) {
	uints.checkOrder(t, 0, 255, 256, 1<<63, math.MaxUint64)
	ints.checkOrder(t, math.MinInt64, -1, 0, 9, 10, math.MaxInt64)
	floats.checkOrder(t, math.NaN(), -math.NaN(), math.Inf(-1), -math.MaxFloat64, -math.SmallestNonzeroFloat64,
		math.Copysign(0, -1), 0, math.SmallestNonzeroFloat64, math.MaxFloat64, math.Inf(1))
	times.checkOrder(t, time.Time{}, time.Unix(0, -1), time.Unix(0, 0), time.Unix(0, 0).In(time.FixedZone("", 3600)),
		time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC))
}

func TestOrderOfRandomValues(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	text := func() string {
		b := make([]byte, rng.IntN(4))
		for i := range b {
			b[i] = "\x00\x01a\xfe\xff"[rng.IntN(5)]
		}
		return string(b)
	}
	for range 5000 {
		a := rng.Uint64()
		checkAllTypes(t, a, a^rng.Uint64()>>rng.IntN(64), text(), text())
	}
}

func FuzzOrder(f *testing.F) {
	f.Add(uint64(0), uint64(1<<63), "a", "a\x00")
	f.Fuzz(checkAllTypes)
}

// checkDecode checks that key is either rejected or canonical: it re-encodes to the same bytes.
func (c codec[T]) checkDecode(t *testing.T, key []byte) {
	d := sortkey.NewDecoder(key)
	v := c.decode(d)
	if err := d.Finish(); !errors.Is(err, sortkey.ErrMalformed) && !bytes.Equal(c.encode(v), key) {
		t.Fatalf("%x was decoded as %v, whose encoding is %x", key, v, c.encode(v))
	}
}

func FuzzDecode(f *testing.F) {
	for _, key := range [][]byte{
		nil, {0}, {0, 2, 0, 1}, {0, 1, 0}, sortkey.Int(-1), sortkey.Uint(1), bytes.Repeat([]byte{0xff}, 12),
	} {
		f.Add(key)
	}
	f.Fuzz(func(t *testing.T, key []byte) {
		uints.checkDecode(t, key)
		ints.checkDecode(t, key)
		floats.checkDecode(t, key)
		times.checkDecode(t, key)
		texts.checkDecode(t, key)
	})
}
