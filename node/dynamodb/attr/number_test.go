package attr

import (
	"bytes"
	"fmt"
	"math/big"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
)

func mustNumber(t testing.TB, text string) Value {
	t.Helper()
	v, err := ParseNumber(text)
	if err != nil {
		t.Fatalf("ParseNumber(%q): %v", text, err)
	}
	return v
}

func TestParseNumber(t *testing.T) {
	nines := strings.Repeat("9", 38)
	for text, want := range map[string]string{
		"-0.00": "0", "0e999": "0", "+007": "7", "1.500": "1.5", ".5": "0.5", "5.": "5",
		"12E+2": "1200", "-12e-4": "-0.0012", "0.012e2": "1.2", nines + ".00": nines,
		nines + "e88": nines + strings.Repeat("0", 88),
		"1e-130":      "0." + strings.Repeat("0", 129) + "1",
	} {
		if got := mustNumber(t, text).Text; got != want {
			t.Errorf("ParseNumber(%q) = %s, want %s", text, got, want)
		}
	}
	for _, text := range []string{
		"", "-", ".", "e1", "1e", "1e+", "--1", " 1", "1 ", "1.2.3", "1e1.5", "0x1", "1_0", "1e1_0", "NaN",
		"Infinity", "٣", nines + "9", "1e126", "-10e125", "9e-131", "1e18446744073709551617",
	} {
		if v, err := ParseNumber(text); err == nil {
			t.Errorf("ParseNumber(%q) = %s, want an error", text, v.Text)
		}
	}
}

// Keys are stored, so their encoding must not change.
func TestKeyBytes(t *testing.T) {
	for want, v := range map[string]Value{
		"\x02":                 Int(0),
		"\x03\x8412\x00":       Int(120),
		"\x01\x7b\xce\xcd\xff": Int(-120),
		"\x03\x001\x00":        mustNumber(t, "1e-130"),
		"\x03\xff9\x00":        mustNumber(t, "9e125"),
		"é":                    {Type: String, Text: "é"},
		"\x00\xff":             {Type: Binary, Text: "\x00\xff"},
		"":                     {Type: Null},
	} {
		if got := v.KeyBytes(); string(got) != want {
			t.Errorf("key of %v = %q, want %q", v, got, want)
		}
	}
}

// randomNumber favors few digits and small exponents, so that numbers often share a prefix.
func randomNumber(rng *rand.Rand) string {
	digits := make([]byte, []int{0, 1, 2, 37}[rng.IntN(4)])
	for i := range digits {
		digits[i] = "0159"[rng.IntN(4)]
	}
	exponent := []int{-130, -1, 0, 0, 1, 125, rng.IntN(256) - 130}[rng.IntN(7)]
	if rng.IntN(20) == 0 {
		return "0"
	}
	return fmt.Sprintf("%c%c.%se%d", "+-"[rng.IntN(2)], "19"[rng.IntN(2)], digits, exponent)
}

func parseRat(text string) *big.Rat {
	r, _ := new(big.Rat).SetString(text)
	return r
}

// isRepresentable is the reference implementation of the number limits.
func isRepresentable(r *big.Rat) bool {
	abs := new(big.Rat).Abs(r)
	if abs.Cmp(parseRat("1e-130")) < 0 || abs.Cmp(parseRat("1e126")) >= 0 {
		return r.Sign() == 0
	}
	abs.Mul(abs, parseRat("1e170"))
	return abs.IsInt() && len(strings.TrimRight(abs.Num().String(), "0")) <= 38
}

var (
	normalizedPattern = regexp.MustCompile(`^(0|-?[1-9]\d*|-?(0|[1-9]\d*)\.\d*[1-9])$`)
	wellFormedPattern = regexp.MustCompile(`^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?(\d+))?$`)
)

func checkNumber(t *testing.T, input string, got Value, err error, want *big.Rat) {
	t.Helper()
	if (err == nil) != isRepresentable(want) ||
		err == nil && (!normalizedPattern.MatchString(got.Text) || parseRat(got.Text).Cmp(want) != 0) {
		t.Fatalf("%s = %q, %v; the exact result is %v", input, got.Text, err, want)
	}
}

// checkPair compares the order and arithmetic of two numbers with math/big.
func checkPair(t *testing.T, a, b Value) {
	t.Helper()
	x, y := parseRat(a.Text), parseRat(b.Text)
	order, ok := Compare(a, b)
	keyOrder := bytes.Compare(a.KeyBytes(), b.KeyBytes())
	if want := x.Cmp(y); !ok || order != want || keyOrder != want || Equal(a, b) != (want == 0) {
		t.Fatalf("%s and %s: order %d, key order %d, want %d", a.Text, b.Text, order, keyOrder, want)
	}
	if decoded, ok := NumberFromKey(a.KeyBytes()); !ok || decoded.Text != a.Text {
		t.Fatalf("the key of %s is decoded as %q, %v", a.Text, decoded.Text, ok)
	}
	if decoded, ok := NumberFromKey([]byte(a.Text)); ok {
		t.Fatalf("the text %s is decoded as the key of %s", a.Text, decoded.Text)
	}
	sum, err := Add(a, b)
	checkNumber(t, a.Text+" + "+b.Text, sum, err, new(big.Rat).Add(x, y))
	difference, err := Subtract(a, b)
	checkNumber(t, a.Text+" - "+b.Text, difference, err, new(big.Rat).Sub(x, y))
}

func TestNumbersMatchBigRat(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range long.Rounds(20000) {
		text := randomNumber(rng)
		v, err := ParseNumber(text)
		checkNumber(t, text, v, err, parseRat(text))
		checkPair(t, v, mustNumber(t, randomNumber(rng)))
	}
}

func FuzzNumbers(f *testing.F) {
	f.Add("-1", "-1.5")
	f.Add("9.9e125", "+.10E-129")
	f.Fuzz(func(t *testing.T, a, b string) {
		x, err := ParseNumber(a)
		match := wellFormedPattern.FindStringSubmatch(a)
		if match == nil && err == nil {
			t.Fatalf("accepted %q", a)
		}
		if match != nil && len(match[3]) <= 3 { // math/big is slow with longer exponents.
			checkNumber(t, a, x, err, parseRat(a))
		}
		if y, otherErr := ParseNumber(b); err == nil && otherErr == nil {
			checkPair(t, x, y)
		}
	})
}

func TestSetOperationsMatchBitmasks(t *testing.T) {
	universe := []Value{Int(10), Int(-2), Int(9), Int(-10)}
	set := func(mask int) Value {
		if mask == 0 {
			return Value{}
		}
		var elements []Value
		for i, v := range universe {
			if mask>>i&1 == 1 {
				elements = append(elements, v, v)
			}
		}
		return SetOf(elements)
	}
	for a := 1; a < 16; a++ {
		for b := 1; b < 16; b++ {
			x, y := set(a), set(b)
			if !Equal(Union(x, y), set(a|b)) || !Equal(Difference(x, y), set(a&^b)) ||
				Equal(x, y) != (a == b) || !Equal(x, set(a)) {
				t.Errorf("%v and %v: union %v, difference %v", x, y, Union(x, y), Difference(x, y))
			}
		}
	}
}
