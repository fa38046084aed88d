package console

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"net/url"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/plaintext"
)

// KeyCodec converts between the stored form of a partition key or sort key and the text that users
// know, such as a number in decimal. The zero value is for keys that are stored as typed.
type KeyCodec struct {
	// Notation describes the text, as in "a number".
	Notation string
	// Parse returns the stored form of nonempty text.
	Parse func(text string) ([]byte, error)
	// Format is the inverse of Parse. It returns "" for a key that Parse cannot return.
	Format func(key []byte) string
	// IsNumber is true if prefixes are meaningless and the CLI takes the text instead of the stored form.
	IsNumber bool
}

// parse parses form input, which is either text or hexadecimal. It returns nil for empty input.
func (k KeyCodec) parse(text, form string) ([]byte, error) {
	switch {
	case text == "":
		return nil, nil
	case form == "hex":
		text = strings.TrimPrefix(strings.Join(strings.Fields(text), ""), "0x")
		key, err := hex.DecodeString(text)
		if err != nil {
			return nil, formError(fmt.Sprintf("invalid hexadecimal key %.100q: must have two hex digits per byte", text))
		}
		return key, nil
	case k.Parse == nil:
		return []byte(text), nil
	}
	key, err := k.Parse(text)
	if err != nil {
		return nil, formError("invalid key: " + err.Error())
	}
	return key, nil
}

func (k KeyCodec) parsePrefix(text, form string) ([]byte, error) {
	if k.IsNumber && text != "" && form != "hex" {
		return nil, formError("a prefix does not apply to a number key; enter a whole key or a range")
	}
	return k.parse(text, form)
}

// text returns the input that parses as key. ok is false if the key can be entered only in hexadecimal.
func (k KeyCodec) text(key []byte) (text string, ok bool) {
	if k.Format == nil || len(key) == 0 {
		return string(key), plaintext.IsSafeLine(key)
	}
	text = k.Format(key)
	return text, text != ""
}

// preview is keyPreview for the text of a key.
func (k KeyCodec) preview(key []byte) string {
	if text, ok := k.text(key); ok {
		return keyPreview([]byte(text))
	}
	return keyPreview(key)
}

// argument returns a key as the CLI takes it.
func (k KeyCodec) argument(key []byte) []byte {
	if text, ok := k.text(key); ok && k.IsNumber {
		return []byte(text)
	}
	return key
}

// keyCodecs holds the codecs of a bucket's keys.
type keyCodecs struct{ Partition, Sort KeyCodec }

func (c *console) keyCodecsOf(b client.Bucket) (codecs keyCodecs) {
	if c.KeyCodecs != nil {
		codecs.Partition, codecs.Sort = c.KeyCodecs(b)
	}
	return codecs
}

// parse parses the parameters that identify an item.
func (k keyCodecs) parse(input url.Values) (client.Key, error) {
	partition, partitionErr := k.Partition.parse(input.Get("key"), input.Get("form"))
	sort, sortErr := k.Sort.parse(input.Get("sort"), input.Get("form"))
	return client.Key{Partition: partition, Sort: sort}, cmp.Or(partitionErr, sortErr)
}

// params is the inverse of parse. It prefers text to hexadecimal.
func (k keyCodecs) params(bucket string, key client.Key) url.Values {
	v := url.Values{"bucket": {bucket}}
	partition, partitionOK := k.Partition.text(key.Partition)
	sort, sortOK := k.Sort.text(key.Sort)
	if !partitionOK || !sortOK {
		partition, sort = hex.EncodeToString(key.Partition), hex.EncodeToString(key.Sort)
		v.Set("form", "hex")
	}
	v.Set("key", partition)
	if sort != "" {
		v.Set("sort", sort)
	}
	return v
}

// arguments returns a key as the CLI takes it.
func (k keyCodecs) arguments(key client.Key) client.Key {
	return client.Key{Partition: k.Partition.argument(key.Partition), Sort: k.Sort.argument(key.Sort)}
}
