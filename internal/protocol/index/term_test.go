package index

import (
	"bytes"
	"encoding/json"
	"math/big"
	"strings"
	"testing"
)

func FuzzTerm(f *testing.F) {
	for _, s := range []string{
		`{"a":{"b":"x\u0000é\n long enough"},"c":[1.5e-3,true,null]}`, `{"a":{"b":"x"},"a":1}`,
		`{"\u0061":{"b":""}}`, `{"a":{"b":"x"},}`, `{"a":{"b":01}}`,
	} {
		f.Add([]byte(s))
	}
	d, _ := Compile(Field{"/a/b", String})
	f.Fuzz(func(t *testing.T, value []byte) {
		value = value[:min(len(value), maxDepth)]
		var outer, inner map[string]json.RawMessage
		var text *string
		var want []byte
		if json.Unmarshal(bytes.TrimPrefix(value, []byte("\ufeff")), &outer) == nil &&
			json.Unmarshal(outer["a"], &inner) == nil && json.Unmarshal(inner["b"], &text) == nil && text != nil {
			want, _ = Original.appendField(nil, String, []byte(*text))
		}
		if got, _ := d.AppendTerm(nil, value); !bytes.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestNumberOrder(t *testing.T) {
	const digits = "1234567890123456789012345678901234567"
	var numbers []string
	for _, n := range []string{
		"0", "0.0", "1e-130", "0.01", "1", "1.01", "1.10", "10", "1E+1", digits + "8", digits + "9",
		"9e32767", "1e32768", "10e32767", "2e32768", "1e40000", "1e-32768", "9e-32769", "1e-32769", "1e-40000",
	} {
		numbers = append(numbers, n, "-"+n)
	}
	values := map[string]*big.Rat{}
	for _, n := range numbers {
		values[n], _ = new(big.Rat).SetString(n)
	}
	for _, a := range numbers {
		for _, b := range numbers {
			p, _ := Original.appendField(nil, Number, []byte(a))
			q, _ := Original.appendField(nil, Number, []byte(b))
			if bytes.Compare(p, q) != values[a].Cmp(values[b]) {
				t.Errorf("%s and %s are misordered", a, b)
			}
		}
	}
}

// FuzzDeepValue checks the part of a value that is too deep for the scanner's recursion.
func FuzzDeepValue(f *testing.F) {
	for _, s := range []string{
		`{ "a" : [ 1 , { } , [ ] ] , "b":{"c":"]"} }`, `[[1],2]`, `[1,]`, `[,1]`, `[1 2]`, `[}`, `{"a":1]`, `{"a"}`, `{1:2}`,
		`{"a":1,}`, `{"a":1,2}`, `[[1]`, `[1]]`, `[tru]`, `{"a":[`,
	} {
		f.Add(s)
	}
	d, _ := Compile(Field{"/0", String})
	f.Fuzz(func(t *testing.T, inner string) {
		const depth = maxDepth - 1
		inner = inner[:min(len(inner), maxDepth)]
		value := []byte(`["x",` + strings.Repeat("[", depth) + inner + strings.Repeat("]", depth) + "]")
		if _, got := d.AppendTerm(nil, value); got != json.Valid(value) {
			t.Errorf("indexed: %t", got)
		}
	})
}

// Cutting off a term must keep its order among shorter terms, and its number of fields.
func TestLongTerms(t *testing.T) {
	d := mustCompile(t, Original, Field{"/0", String}, Field{"/1", String})
	var previous []byte
	for n := MaxTermBytes - 8; n < MaxTermBytes+3; n++ {
		for _, rest := range []string{`","`, `","\u0000b`, `","b`, `\u0000","`, `\u0000\u0000","b`} {
			term, ok := d.AppendTerm(nil, []byte(`["`+strings.Repeat("a", n)+rest+`"]`))
			_, key, isEntry := d.SplitEntry(append(term, "key"...))
			if !ok || !isEntry || string(key) != "key" || len(term) > MaxTermBytes+5 || bytes.Compare(previous, term) > 0 {
				t.Fatalf("%d bytes and %s: the term ends with %q", n, rest, term[max(len(term)-12, 0):])
			}
			previous = term
		}
	}
}
