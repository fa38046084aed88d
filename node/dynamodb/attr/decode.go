package attr

import (
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
)

// ParseItem decodes and validates an item in DynamoDB JSON. It stops as soon as the item exceeds
// MaxItemBytes or MaxDepth. The result does not reference data.
//
// Decoding allocates at most 12 times the length of data, plus about 1 KB. Two shapes can take up to 20
// times: many tiny top-level attributes, which occupy a Go map, and numbers such as 1e125, which are
// stored with all their zeros.
func ParseItem(data []byte) (Item, error) {
	return newDecoder(data, MaxItemBytes, ErrTooLarge).readTopLevelItem()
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
	decoded := d.readValue(1)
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
	values, err := newDecoder(data, MaxSubstitutionBytes, ErrSubstitutionsTooLarge).readTopLevelItem()
	*s = Substitutions(values)
	return err
}

// decoder builds values from JSON tokens. It charges each part against a size budget, by the same
// rules as Item.Size.
type decoder struct {
	scanner
	remainingBytes int   // the unused part of the size budget
	errOverBudget  error // reported when the budget is exceeded
}

func newDecoder(data []byte, budget int, errExceeded error) *decoder {
	return &decoder{scanner: scanner{data: data}, remainingBytes: budget, errOverBudget: errExceeded}
}

// consumeBudget deducts size bytes from the size budget, and records an error if the budget is exceeded.
func (d *decoder) consumeBudget(size int) {
	if d.remainingBytes -= size; d.remainingBytes < 0 {
		d.recordError(d.errOverBudget)
	}
}

// smallMapEntries is the number of entries that a Go map holds before it first grows.
const smallMapEntries = 8

// readTopLevelItem reads an item that spans the whole input.
func (d *decoder) readTopLevelItem() (Item, error) {
	item := Item{}
	for more := d.beginElements("{", "}"); more; more = d.nextElement("}") {
		if len(item) == smallMapEntries {
			sized := make(Item, len(item)+d.countRemaining(mapSyntax))
			maps.Copy(sized, item)
			item = sized
		}
		name := d.readName()
		if _, ok := item[name]; ok {
			d.failDuplicate(name)
		}
		item[name] = d.readValue(1)
	}
	if err := d.finish(); err != nil {
		return nil, err
	}
	return item, nil
}

// readMap reads an object whose values are at the given nesting level.
func (d *decoder) readMap(level int) Value {
	v := MapOf(readElements(d, mapSyntax, func() Entry {
		name := d.readName()
		return Entry{name, d.readValue(level)}
	}))
	entries := v.Map()
	for i := 1; i < len(entries) && d.err == nil; i++ {
		if entries[i].Name == entries[i-1].Name {
			d.failDuplicate(entries[i].Name)
		}
	}
	return v
}

// readName reads an attribute name and the colon that follows it.
func (d *decoder) readName() string {
	name := string(d.readString())
	d.expect(":")
	d.recordError(ValidateName(name))
	d.consumeBudget(len(name))
	return name
}

func (d *decoder) failDuplicate(name string) {
	d.failMalformed(fmt.Sprintf("duplicate attribute name %.60q", name))
}

// readValue reads an object such as {"S":"text"}.
func (d *decoder) readValue(level int) (v Value) {
	if level > MaxDepth {
		d.recordError(errTooDeep)
	}
	if level > 1 {
		d.consumeBudget(elementOverheadBytes)
	}
	if d.accept("null") {
		d.recordError(errNotExactlyOneType)
	}
	for more := d.beginElements("{", "}"); more; more = d.nextElement("}") {
		t := d.readDataType()
		d.expect(":")
		if d.accept("null") {
			continue // Some serializers write unused types as null: {"S":"a","N":null}.
		}
		repeated := !v.IsMissing()
		if v = d.readValueOfType(t, level); repeated {
			d.recordError(errNotExactlyOneType)
		}
	}
	if v.IsMissing() {
		d.recordError(errNotExactlyOneType)
	}
	return v
}

func (d *decoder) readDataType() Type {
	name := d.readString()
	for _, t := range allTypes {
		if string(t) == string(name) {
			return t
		}
	}
	d.recordError(fmt.Errorf("unknown data type %.60q, expected one of %v", name, allTypes))
	return ""
}

// readValueOfType reads the part of a value that follows the type name, such as "abc" in {"S":"abc"}.
func (d *decoder) readValueOfType(t Type, level int) Value {
	v := Value{Type: t}
	switch t {
	case String, Number, Binary:
		v.Text = d.readText(t)
	case Bool:
		v.Bool = d.readBool()
		d.consumeBudget(v.Size())
	case Null:
		if !d.readBool() {
			d.recordError(errors.New("a value of type NULL must be true"))
		}
		d.consumeBudget(v.Size())
	case Map:
		d.consumeBudget(ContainerOverheadBytes)
		v = d.readMap(level + 1)
	case List:
		d.consumeBudget(ContainerOverheadBytes)
		v = ListOf(readElements(d, listSyntax, func() Value { return d.readValue(level + 1) }))
	default:
		v = d.readSet(t)
	}
	return v
}

func (d *decoder) readSet(t Type) Value {
	hasEmpty := false
	elements := readElements(d, setSyntax, func() string {
		text := d.readText(t.SetElementType())
		// Reject a second empty string now instead of waiting for newSet. Empty strings have size
		// zero, so the size limit would not stop them from filling memory.
		if text == "" && hasEmpty {
			d.recordError(errDuplicateElement)
		}
		hasEmpty = hasEmpty || text == ""
		return text
	})
	if d.err != nil {
		return Value{}
	}
	set, err := newSet(t, elements)
	d.recordError(err)
	return set
}

// readText reads the contents of a string, number or binary value, in the form that Value.Text holds.
func (d *decoder) readText(t Type) (text string) {
	switch raw := d.readString(); t {
	case Number:
		number, err := ParseNumber(string(raw))
		d.recordError(err)
		text = number.Text
	case Binary:
		decoded, err := base64.StdEncoding.AppendDecode(nil, raw)
		// The length check rejects line breaks, which the base64 package skips.
		if err != nil || base64.StdEncoding.EncodedLen(len(decoded)) != len(raw) {
			d.failMalformed("invalid base64")
		}
		text = string(decoded)
	default:
		text = string(raw)
	}
	d.consumeBudget(textSize(t, text))
	return text
}
