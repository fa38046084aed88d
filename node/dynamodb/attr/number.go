package attr

import (
	"bytes"
	"cmp"
	"fmt"
	"math/big"
	"strconv"
	"strings"
)

// DynamoDB's limits on numbers. The exponents refer to scientific notation, as in 1.5E+125.
const (
	maxDigits   = 38
	minExponent = -130
	maxExponent = 125
)

// The sign byte that starts a number's order-preserving key encoding; see decimal.sortableBytes.
const (
	keyPrefixNegative = 1
	keyPrefixZero     = 2
	keyPrefixPositive = 3
)

var (
	errPrecision = fmt.Errorf("a number must not have more than %d significant digits", maxDigits)
	errOverflow  = NumberOverflow.Errorf("the magnitude must be less than 1E+126")
	errUnderflow = NumberUnderflow.Errorf("the magnitude must be zero or at least 1E-130")
)

// zeros is long enough to pad any valid number.
var zeros = strings.Repeat("0", -minExponent)

// decimal is a number in scientific notation.
type decimal struct {
	negative bool
	digits   string // without leading or trailing zeros; empty for zero
	exponent int    // the power of ten of the first digit
}

// ParseNumber parses a decimal number with an optional sign, fraction and exponent. It fails if
// the number has more than 38 significant digits or is out of range. The result's Text is
// normalized: it has no exponent, plus sign or redundant zeros.
func ParseNumber(text string) (Value, error) {
	mantissa, exponent := text, int64(0)
	var err error
	if i := strings.IndexAny(text, "eE"); i >= 0 {
		mantissa = text[:i]
		// Limit the exponent to 31 bits, so that adding it to d.exponent cannot overflow a 32-bit
		// int.
		exponent, err = strconv.ParseInt(text[i+1:], 10, 31)
	}
	_, unsigned := cutSign(mantissa)
	whole, fraction, _ := strings.Cut(unsigned, ".")
	if err != nil || len(whole)+len(fraction) == 0 || !allDigits(whole) || !allDigits(fraction) {
		return Value{}, fmt.Errorf("%.60q is not a valid number", text)
	}
	d := splitDecimal(mantissa)
	d.exponent += int(exponent)
	return d.toValue()
}

// Int returns n as a value of type N.
func Int(n int64) Value { return Value{Type: Number, Text: strconv.FormatInt(n, 10)} }

// Add returns the sum of two numbers. It fails if the exact sum is not a valid number.
func Add(a, b Value) (Value, error) {
	return splitDecimal(a.Text).add(splitDecimal(b.Text)).toValue()
}

// Subtract returns the number a minus the number b. It fails like [Add].
func Subtract(a, b Value) (Value, error) {
	negated := splitDecimal(b.Text)
	negated.negative = !negated.negative
	return splitDecimal(a.Text).add(negated).toValue()
}

func cutSign(text string) (negative bool, unsigned string) {
	if text != "" && (text[0] == '-' || text[0] == '+') {
		return text[0] == '-', text[1:]
	}
	return false, text
}

func allDigits(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < '0' || r > '9' })
}

// splitDecimal converts a well-formed number that has no exponent.
func splitDecimal(text string) decimal {
	negative, unsigned := cutSign(text)
	whole, fraction, _ := strings.Cut(unsigned, ".")
	digits := strings.TrimLeft(whole+fraction, "0")
	if digits == "" {
		return decimal{}
	}
	return decimal{negative, strings.TrimRight(digits, "0"), len(digits) - len(fraction) - 1}
}

// toValue checks the limits of d and returns its normalized form.
func (d decimal) toValue() (Value, error) {
	var sign, text string
	if d.negative {
		sign = "-"
	}
	switch point := d.exponent + 1; {
	case d.digits == "":
		return Int(0), nil
	case len(d.digits) > maxDigits:
		return Value{}, errPrecision
	case d.exponent > maxExponent:
		return Value{}, errOverflow
	case d.exponent < minExponent:
		return Value{}, errUnderflow
	case point <= 0:
		text = sign + "0." + zeros[:-point] + d.digits
	case point < len(d.digits):
		text = sign + d.digits[:point] + "." + d.digits[point:]
	default:
		text = sign + d.digits + zeros[:point-len(d.digits)]
	}
	return Value{Type: Number, Text: text}, nil
}

// add returns the exact sum. The range of valid numbers bounds it to about 300 digits.
func (d decimal) add(other decimal) decimal {
	scale := min(d.lastDigitExponent(), other.lastDigitExponent())
	sum := splitDecimal(new(big.Int).Add(d.toScaledInt(scale), other.toScaledInt(scale)).String())
	sum.exponent += scale
	return sum
}

// lastDigitExponent returns the power of ten of the last digit.
func (d decimal) lastDigitExponent() int { return d.exponent - len(d.digits) + 1 }

// toScaledInt returns d / 10^scale. scale must not exceed d.lastDigitExponent().
func (d decimal) toScaledInt(scale int) *big.Int {
	n, _ := new(big.Int).SetString("0"+d.digits+strings.Repeat("0", d.lastDigitExponent()-scale), 10)
	if d.negative {
		n.Neg(n)
	}
	return n
}

// sortableBytes encodes d so that byte order equals numeric order. The encoding consists of a sign
// byte, the biased exponent, the digits and a zero terminator. For a negative number, all bytes
// after the sign are inverted. The terminator then becomes 0xff, which makes -1 sort after -1.5.
func (d decimal) sortableBytes() []byte {
	if d.digits == "" {
		return []byte{keyPrefixZero}
	}
	key := append(make([]byte, 0, len(d.digits)+3), keyPrefixPositive, byte(d.exponent-minExponent))
	key = append(append(key, d.digits...), 0)
	if d.negative {
		for i := range key {
			key[i] = ^key[i]
		}
		key[0] = keyPrefixNegative
	}
	return key
}

// NumberFromKey is the inverse of [Value.KeyBytes] for a number. ok is false if key is not the
// encoding of a number.
func NumberFromKey(key []byte) (_ Value, ok bool) {
	if len(key) < 4 {
		return Int(0), len(key) == 1 && key[0] == keyPrefixZero
	}
	sign := ""
	body := bytes.Clone(key[1 : len(key)-1]) // the exponent and the digits
	if key[0] == keyPrefixNegative {
		sign = "-"
		for i := range body {
			body[i] = ^body[i]
		}
	}
	v, err := ParseNumber(fmt.Sprintf("%s.%se%d", sign, body[1:], int(body[0])+minExponent+1))
	return v, err == nil && bytes.Equal(v.KeyBytes(), key)
}

// compareNumbers orders two normalized numbers without allocating.
func compareNumbers(a, b string) int {
	aNegative, a := cutSign(a)
	bNegative, b := cutSign(b)
	switch {
	case aNegative && bNegative:
		a, b = b, a
	case aNegative:
		return -1
	case bNegative:
		return 1
	}
	aWhole, _, _ := strings.Cut(a, ".")
	bWhole, _, _ := strings.Cut(b, ".")
	return cmp.Or(cmp.Compare(len(aWhole), len(bWhole)), cmp.Compare(a, b))
}
