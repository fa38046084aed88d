package attr

import (
	"slices"
	"strings"
)

// Entry is an element of a value of type M. Such a value holds a sorted slice, because even a Go map
// with one entry allocates room for eight.
type Entry struct {
	Name  string
	Value Value
}

func compareEntries(a, b Entry) int { return strings.Compare(a.Name, b.Name) }

// ListOf returns a value of type L. It takes ownership of the slice.
func ListOf(elements []Value) Value { return Value{Type: List, elements: elements} }

// MapOf returns a value of type M. The names must be distinct. It takes ownership of the slice.
func MapOf(entries []Entry) Value {
	slices.SortFunc(entries, compareEntries)
	return Value{Type: Map, elements: entries}
}

// AsValue returns a value of type M whose entries are the item's attributes.
func (item Item) AsValue() Value {
	entries := slices.Grow([]Entry(nil), len(item))
	for name, v := range item {
		entries = append(entries, Entry{name, v})
	}
	return MapOf(entries)
}

// AsItem returns a new item whose attributes are the entries of a map, and nil for other types.
func (v Value) AsItem() Item {
	if v.Type != Map {
		return nil
	}
	item := make(Item, len(v.Map()))
	for _, entry := range v.Map() {
		item[entry.Name] = entry.Value
	}
	return item
}

// List returns the elements of a list, and nil for other types.
func (v Value) List() []Value {
	elements, _ := v.elements.([]Value)
	return elements
}

// Set returns the elements of a set in ascending order, and nil for other types. Each element has
// the same representation as Text.
func (v Value) Set() []string {
	elements, _ := v.elements.([]string)
	return elements
}

// Map returns the entries of a map sorted by name, and nil for other types.
func (v Value) Map() []Entry {
	entries, _ := v.elements.([]Entry)
	return entries
}

// Lookup returns the value of a map's entry, or the zero Value if there is none.
func (v Value) Lookup(name string) Value {
	entries := v.Map()
	i, found := slices.BinarySearchFunc(entries, Entry{Name: name}, compareEntries)
	if !found {
		return Value{}
	}
	return entries[i].Value
}
