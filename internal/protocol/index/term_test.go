package index

import (
	"bytes"
	"encoding/json"
	"math/big"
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
	for _, n := range []string{"0", "0.0", "1e-130", "0.01", "1", "1.01", "1.10", "10", "1E+1", digits + "8", digits + "9"} {
		numbers = append(numbers, n, "-"+n)
	}
	for _, a := range numbers {
		for _, b := range numbers {
			x, _ := new(big.Rat).SetString(a)
			y, _ := new(big.Rat).SetString(b)
			p, _ := Original.appendField(nil, Number, []byte(a))
			q, _ := Original.appendField(nil, Number, []byte(b))
			if bytes.Compare(p, q) != x.Cmp(y) {
				t.Errorf("%s and %s are misordered", a, b)
			}
		}
	}
}
