package attr

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
)

// ParseItem decodes and validates an item in DynamoDB JSON. It stops as soon as the item exceeds
// MaxItemBytes or MaxDepth. The result does not reference data.
func ParseItem(data []byte) (Item, error) {
	return newDecoder(data, MaxItemBytes, ErrTooLarge).document()
}

// UnmarshalJSON replaces the item with the result of [ParseItem]. JSON null has no effect.
func (item *Item) UnmarshalJSON(data []byte) (err error) {
	if string(data) != "null" {
		*item, err = ParseItem(data)
	}
	return err
}

// UnmarshalJSON decodes and validates a value of up to MaxItemBytes. JSON null has no effect.
func (v *Value) UnmarshalJSON(data []byte) error {
	if string(data) == "null" {
		return nil
	}
	d := newDecoder(data, MaxItemBytes, ErrTooLarge)
	decoded := d.value(1)
	if err := d.finish(); err != nil {
		return err
	}
	*v = decoded
	return nil
}

// Substitutions holds a request's ExpressionAttributeValues. Unlike a plain map, it limits the
// total size of the values while they are decoded.
type Substitutions map[string]Value

// UnmarshalJSON is like [Item.UnmarshalJSON], but its size limit is MaxSubstitutionBytes.
func (s *Substitutions) UnmarshalJSON(data []byte) error {
	if string(data) == "null" {
		return nil
	}
	values, err := newDecoder(data, MaxSubstitutionBytes, ErrSubstitutionsTooLarge).document()
	*s = Substitutions(values)
	return err
}

// decoder builds values from JSON tokens. It charges each part against a size budget, by the same
// rules as Item.Size.
type decoder struct {
	scanner
	remainingBytes int   // the unused part of the size budget
	errExceeded    error // reported when the budget is exceeded
}

func newDecoder(data []byte, budget int, errExceeded error) *decoder {
	return &decoder{scanner{data: data}, budget, errExceeded}
}

// charge deducts size bytes from the size budget, and records an error if the budget is exceeded.
func (d *decoder) charge(size int) {
	if d.remainingBytes -= size; d.remainingBytes < 0 {
		d.check(d.errExceeded)
	}
}

// document reads an item that spans the whole input.
func (d *decoder) document() (Item, error) {
	item := d.item(1)
	if err := d.finish(); err != nil {
		return nil, err
	}
	return item, nil
}

// item reads an object whose values are at the given nesting level.
func (d *decoder) item(level int) Item {
	item := Item{}
	for more := d.beginElements("{", "}"); more; more = d.nextElement("}") {
		name := string(d.readString())
		d.expect(":")
		d.check(ValidateName(name))
		d.charge(len(name))
		if _, ok := item[name]; ok {
			d.malformed(fmt.Sprintf("duplicate attribute name %.60q", name))
		}
		item[name] = d.value(level)
	}
	return item
}

// value reads an object such as {"S":"text"}.
func (d *decoder) value(level int) (v Value) {
	if level > MaxDepth {
		d.check(errTooDeep)
	}
	if level > 1 {
		d.charge(elementBytes)
	}
	if d.accept("null") {
		d.check(errNotExactlyOneType)
	}
	for more := d.beginElements("{", "}"); more; more = d.nextElement("}") {
		t := d.dataType()
		d.expect(":")
		if d.accept("null") {
			continue // Some serializers write unused types as null: {"S":"a","N":null}.
		}
		repeated := !v.Missing()
		if v = d.contents(t, level); repeated {
			d.check(errNotExactlyOneType)
		}
	}
	if v.Missing() {
		d.check(errNotExactlyOneType)
	}
	return v
}

func (d *decoder) dataType() Type {
	name := d.readString()
	for _, t := range allTypes {
		if string(t) == string(name) {
			return t
		}
	}
	d.check(fmt.Errorf("unknown data type %.60q, expected one of %v", name, allTypes))
	return ""
}

// contents reads the part of a value that follows the type name, such as "abc" in {"S":"abc"}.
func (d *decoder) contents(t Type, level int) Value {
	v := Value{Type: t}
	switch t {
	case String, Number, Binary:
		v.Text = d.text(t)
	case Bool:
		v.Bool = d.boolean()
		d.charge(v.Size())
	case Null:
		if !d.boolean() {
			d.check(errors.New("a value of type NULL must be true"))
		}
		d.charge(v.Size())
	case Map:
		d.charge(ContainerBytes)
		v.Map = d.item(level + 1)
	case List:
		d.charge(ContainerBytes)
		for more := d.beginElements("[", "]"); more; more = d.nextElement("]") {
			v.List = append(doubleIfFull(v.List), d.value(level+1))
		}
	default:
		v = d.set(t)
	}
	return v
}

// doubleIfFull doubles the capacity of s if s is full. On its own, append grows large slices by
// only a quarter, and allocates five times their final size in total.
func doubleIfFull[E any](s []E) []E {
	if len(s) < cap(s) {
		return s
	}
	return slices.Grow(s, len(s))
}

func (d *decoder) set(t Type) Value {
	var elements []string
	hasEmpty := false
	for more := d.beginElements("[", "]"); more; more = d.nextElement("]") {
		text := d.text(t.Element())
		// Reject a second empty string now instead of waiting for newSet. Empty strings have size
		// zero, so the size limit would not stop them from filling memory.
		if text == "" && hasEmpty {
			d.check(errDuplicateElement)
		}
		hasEmpty = hasEmpty || text == ""
		elements = append(doubleIfFull(elements), text)
	}
	if d.err != nil {
		return Value{}
	}
	set, err := newSet(t, elements)
	d.check(err)
	return set
}

// text reads the contents of a string, number or binary value, in the form that Value.Text holds.
func (d *decoder) text(t Type) (text string) {
	switch raw := d.readString(); t {
	case Number:
		number, err := ParseNumber(string(raw))
		d.check(err)
		text = number.Text
	case Binary:
		decoded, err := base64.StdEncoding.AppendDecode(nil, raw)
		// The length check rejects line breaks, which the base64 package skips.
		if err != nil || base64.StdEncoding.EncodedLen(len(decoded)) != len(raw) {
			d.malformed("invalid base64")
		}
		text = string(decoded)
	default:
		text = string(raw)
	}
	d.charge(textSize(t, text))
	return text
}
