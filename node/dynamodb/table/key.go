package table

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/attr"
)

// DynamoDB's limits on the values of key attributes.
const (
	maxPartitionKeyBytes = 2048
	maxSortKeyBytes      = 1024
)

var (
	errKeyType    = errors.New("type mismatch")
	errKeyTooLong = errors.New("too long")
	errKeyEmpty   = errors.New("cannot be empty")
	errKeyMissing = errors.New("missing")
	errKeyExtra   = errors.New("the key has attributes that are not in the table's key schema")
)

// IsKeyMismatch reports whether err means that a key does not fit the schema: an attribute has the wrong type,
// is missing, or does not belong to the key.
func IsKeyMismatch(err error) bool {
	return errors.Is(err, errKeyType) || errors.Is(err, errKeyMissing) || errors.Is(err, errKeyExtra)
}

// IsEmptyKey reports whether err means that the value of a key attribute is empty.
func IsEmptyKey(err error) bool { return errors.Is(err, errKeyEmpty) }

// Attribute is the name and type of a key attribute.
type Attribute struct {
	Name string    `json:"AttributeName" check:"required,max=255"`
	Type attr.Type `json:"AttributeType" check:"required,enum=S|N|B"`
}

// Key lists the attributes that form the partition key and the optional sort key of a table or
// index. Only a global index can have more than one attribute in each.
type Key struct {
	Partition []Attribute
	Sort      []Attribute `json:",omitempty"`
}

// Attributes returns a new slice with the partition key attributes followed by the sort key attributes.
func (k Key) Attributes() []Attribute { return slices.Concat(k.Partition, k.Sort) }

// Names returns the names of [Key.Attributes].
func (k Key) Names() []string {
	names := make([]string, 0, len(k.Partition)+len(k.Sort))
	for _, a := range k.Attributes() {
		names = append(names, a.Name)
	}
	return names
}

// HasAttribute reports whether name is one of the key's attributes.
func (k Key) HasAttribute(name string) bool {
	hasName := func(a Attribute) bool { return a.Name == name }
	return slices.ContainsFunc(k.Partition, hasName) || slices.ContainsFunc(k.Sort, hasName)
}

func (k Key) validate(maxAttributes int) error {
	if len(k.Partition) == 0 || len(k.Partition) > maxAttributes || len(k.Sort) > maxAttributes {
		return fmt.Errorf("KeySchema must have a HASH key, and at most %d of each key type", maxAttributes)
	}
	all := k.Attributes()
	for i, a := range all {
		if slices.Index(all, a) != i {
			return fmt.Errorf("KeySchema lists attribute %q twice", a.Name)
		}
		if _, ok := indexTypes[a.Type]; !ok {
			return fmt.Errorf("key attribute %q must have type S, N or B", a.Name)
		}
	}
	return nil
}

// CheckValues returns an error if item has a key attribute that is empty, too long or of the wrong
// type. It accepts missing attributes.
func (k Key) CheckValues(item attr.Item) error {
	if err := checkKeyValues(k.Partition, item, maxPartitionKeyBytes); err != nil {
		return err
	}
	return checkKeyValues(k.Sort, item, maxSortKeyBytes)
}

func checkKeyValues(attributes []Attribute, item attr.Item, maxBytes int) error {
	size := 0
	for _, a := range attributes {
		v, ok := item[a.Name]
		switch size += len(v.Text); {
		case !ok:
		case v.Type != a.Type:
			return fmt.Errorf("%w for key attribute %q: expected %s, got %s", errKeyType, a.Name, a.Type, v.Type)
		case v.Text == "":
			return fmt.Errorf("key attribute %q %w", a.Name, errKeyEmpty)
		case size > maxBytes:
			return fmt.Errorf("key attribute %q is %w: the key has %d bytes (maximum %d)", a.Name, errKeyTooLong, size, maxBytes)
		}
	}
	return nil
}

// checkComplete is like CheckValues, but also requires every key attribute to be present.
func (k Key) checkComplete(item attr.Item) error {
	for _, a := range k.Attributes() {
		if _, ok := item[a.Name]; !ok {
			return fmt.Errorf("key attribute %q is %w", a.Name, errKeyMissing)
		}
	}
	return k.CheckValues(item)
}

// IsPresentIn reports whether item has every key attribute, with the right type.
func (k Key) IsPresentIn(item attr.Item) bool {
	isMissing := func(a Attribute) bool { return item[a.Name].Type != a.Type }
	return !slices.ContainsFunc(k.Partition, isMissing) && !slices.ContainsFunc(k.Sort, isMissing)
}

// Extract returns a new item with only the key attributes of item.
func (k Key) Extract(item attr.Item) attr.Item {
	out := attr.Item{}
	for _, a := range k.Attributes() {
		out[a.Name] = item[a.Name]
	}
	return out
}

// KeyOf returns the Starling key under which item is stored. It checks only the table's key
// attributes.
func (s *Schema) KeyOf(item attr.Item) (key client.Key, err error) {
	if err := s.Key.checkComplete(item); err != nil {
		return key, err
	}
	key.Partition = item[s.Key.Partition[0].Name].KeyBytes()
	if len(s.Key.Sort) > 0 {
		key.Sort = item[s.Key.Sort[0].Name].KeyBytes()
	}
	return key, nil
}

// ParseKey is like KeyOf for the Key parameter of a request, which must have no other attributes.
func (s *Schema) ParseKey(key attr.Item) (client.Key, error) {
	if len(key) > len(s.Key.Partition)+len(s.Key.Sort) {
		return client.Key{}, attr.KeyMismatch.Wrap(errKeyExtra)
	}
	parsed, err := s.KeyOf(key)
	if err != nil && !s.Key.IsPresentIn(key) {
		return parsed, attr.KeyMismatch.Wrap(err)
	}
	return parsed, attr.InvalidParameter.Wrap(err)
}

// KeyForWrite is like KeyOf for an item that is about to be written. It also checks the item's size and
// its index keys.
func (s *Schema) KeyForWrite(item attr.Item) (client.Key, error) {
	if err := s.checkChangedIndexKeys(nil, item); err != nil {
		return client.Key{}, attr.InvalidParameter.Wrap(err)
	}
	return s.KeyForCopy(item)
}

// KeyForCopy is like KeyForWrite for an item that another table already holds. It accepts invalid index keys.
func (s *Schema) KeyForCopy(item attr.Item) (client.Key, error) {
	if err := item.Validate(); err != nil {
		return client.Key{}, err
	}
	key, err := s.KeyOf(item)
	return key, attr.InvalidParameter.Wrap(err)
}

// HasInvalidIndexKey reports whether a key attribute of an index is empty, too long or of the wrong type
// in item.
func (s *Schema) HasInvalidIndexKey(item attr.Item) bool {
	return s.checkChangedIndexKeys(nil, item) != nil
}

// CheckUpdate checks the size and the changed index keys of an item that replaces old. It accepts
// an invalid index key that has not changed, because the item may have been written before the
// index was created.
func (s *Schema) CheckUpdate(old, updated attr.Item) error {
	err := s.checkChangedIndexKeys(old, updated)
	switch {
	case err == nil:
		return updated.Validate()
	case errors.Is(err, errKeyType):
		err = attr.IndexKeyType.Wrap(err)
	case errors.Is(err, errKeyTooLong):
		err = attr.IndexKeyTooLarge.Wrap(err)
	}
	return attr.InvalidParameter.Wrap(err)
}

func (s *Schema) checkChangedIndexKeys(old, updated attr.Item) error {
	isChanged := func(a Attribute) bool { return !attr.Equal(old[a.Name], updated[a.Name]) }
	for i := range s.Indexes {
		ix := &s.Indexes[i]
		if ix.Key.CheckValues(updated) == nil || !slices.ContainsFunc(ix.Key.Attributes(), isChanged) {
			continue
		}
		// An attribute that was already invalid must not prevent changes to the rest of the key.
		checked := maps.Clone(updated)
		for _, a := range ix.Key.Attributes() {
			if !isChanged(a) && ix.Key.CheckValues(attr.Item{a.Name: old[a.Name]}) != nil {
				delete(checked, a.Name)
			}
		}
		if err := ix.Key.CheckValues(checked); err != nil {
			return fmt.Errorf("index %s: %w", ix.Name, err)
		}
	}
	return nil
}
