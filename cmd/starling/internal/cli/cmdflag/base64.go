package cmdflag

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/encoding/shellquote"
)

// Base64 is the value of --base64: the parts of an item's key that the command line has in base64. No
// argument can contain a NUL byte, and only one can come from stdin, so some keys need it.
type Base64 struct{ Partition, Sort bool }

// Register adds the flag to cmd.
func (b *Base64) Register(cmd *cobra.Command) {
	cmd.Flags().Var(b, "base64", "the parts of the key that are in base64: key, sort or key,sort")
}

// String implements pflag.Value.
func (b *Base64) String() string {
	var parts []string
	if b.Partition {
		parts = append(parts, "key")
	}
	if b.Sort {
		parts = append(parts, "sort")
	}
	return strings.Join(parts, ",")
}

// Type implements pflag.Value.
func (b *Base64) Type() string { return "string" }

// Set implements pflag.Value. Repeated flags add up.
func (b *Base64) Set(text string) error {
	for part := range strings.SplitSeq(text, ",") {
		switch part {
		case "key":
			b.Partition = true
		case "sort":
			b.Sort = true
		default:
			return errors.New("must be key, sort or key,sort")
		}
	}
	return nil
}

// Decode returns the key that the command line denotes.
func (b *Base64) Decode(typed client.Key) (key client.Key, err error) {
	key = typed
	if b.Partition {
		if key.Partition, err = base64.StdEncoding.AppendDecode(nil, typed.Partition); err != nil {
			return key, cmdenv.Usagef("--base64 key: the partition key is invalid: %w", err)
		}
	}
	if b.Sort {
		if key.Sort, err = base64.StdEncoding.AppendDecode(nil, typed.Sort); err != nil {
			return key, cmdenv.Usagef("--base64 sort: the sort key is invalid: %w", err)
		}
		if len(key.Sort) == 0 {
			return key, cmdenv.Usagef("--base64 sort requires --sort")
		}
	}
	return key, nil
}

// encodeKey is the inverse of Decode. It uses base64 only for the parts that no argument can carry.
func encodeKey(key client.Key) (partition, sort string, b Base64) {
	encode := func(part []byte, inBase64 bool) string {
		if inBase64 {
			return base64.StdEncoding.EncodeToString(part)
		}
		return string(part)
	}
	b.Partition = bytes.IndexByte(key.Partition, 0) >= 0 || string(key.Partition) == "-" // "-" means stdin
	b.Sort = bytes.IndexByte(key.Sort, 0) >= 0
	return encode(key.Partition, b.Partition), encode(key.Sort, b.Sort), b
}

// KeyArguments returns the KEY argument and the flags that name an item. They are not quoted.
func KeyArguments(key client.Key) (partition string, flags []string) {
	partition, sort, b := encodeKey(key)
	if sort != "" {
		flags = append(flags, "--sort", sort)
	}
	if b != (Base64{}) {
		flags = append(flags, "--base64", b.String())
	}
	return partition, flags
}

// KeyCells returns the parts of a key as shell text that can follow --key and --sort. An empty part is "".
func KeyCells(key client.Key) (partition, sort string) {
	cell := func(text, part string, inBase64 bool) string {
		switch {
		case text == "":
			return ""
		case inBase64:
			return fmt.Sprintf("%s --base64 %s", text, part)
		}
		return shellquote.Word(text)
	}
	partition, sort, b := encodeKey(key)
	return cell(partition, "key", b.Partition), cell(sort, "sort", b.Sort)
}
