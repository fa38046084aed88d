package servercmd

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/console"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// NewConsole returns the web console of a node. It is the value of node.Options.Console.
func NewConsole(inside node.Inside) http.Handler {
	c := client.Through(inside.Conn)
	return console.New(console.Options{
		Cluster: c, Indexes: func(bucket string) console.Indexes { return c.Indexes(bucket) },
		DescribeSchema: describeTable, KeyCodecs: tableKeyCodecs, IsEncrypted: inside.Private, User: inside.User,
		EnforcePermissions: inside.Rights, Hosts: inside.Hosts, ClusterName: inside.Cluster, Node: inside.Node,
		Build: node.Version + " (" + cmdenv.Revision() + ")", BackupsEnabled: inside.BackupsEnabled,
	})
}

// describeTable summarizes the keys and indexes of a DynamoDB table. It returns nil for other buckets.
func describeTable(b client.Bucket) []console.SchemaFact {
	schema, err := table.ParseSchema(b.Schema)
	if err != nil {
		return nil
	}
	facts := []console.SchemaFact{{Name: "DynamoDB table", Value: describeTableKey(schema.Key)}}
	for _, ix := range schema.Indexes {
		// The DynamoDB API also ignores an index that the bucket does not implement.
		if !slices.ContainsFunc(b.Indexes, func(native client.Index) bool {
			return native.Name == ix.Name && slices.Equal(native.Fields, ix.Fields())
		}) {
			continue
		}
		kind := "Global index "
		if ix.Local {
			kind = "Local index "
		}
		text := describeTableKey(ix.Key) + "; projection " + ix.Projection.ProjectionType
		if included := ix.Projection.NonKeyAttributes; len(included) > 0 {
			text += " " + strings.Join(included, ", ")
		}
		facts = append(facts, console.SchemaFact{Name: kind + ix.Name, Value: text})
	}
	return facts
}

func describeTableKey(key table.Key) string {
	list := func(attributes []table.Attribute) string {
		names := make([]string, len(attributes))
		for i, a := range attributes {
			names[i] = fmt.Sprintf("%s (%s)", a.Name, a.Type)
		}
		return strings.Join(names, ", ")
	}
	text := "partition key " + list(key.Partition)
	if len(key.Sort) > 0 {
		text += "; sort key " + list(key.Sort)
	}
	return text
}

// tableKeyCodecs lets the console show and find the keys of a DynamoDB table as they appear in its items.
func tableKeyCodecs(b client.Bucket) (partition, sort console.KeyCodec) {
	schema, err := table.ParseSchema(b.Schema)
	if err != nil {
		return partition, sort
	}
	return keyCodecOf(schema.Key.Partition), keyCodecOf(schema.Key.Sort)
}

func keyCodecOf(attributes []table.Attribute) console.KeyCodec {
	switch {
	case len(attributes) == 0:
	case attributes[0].Type == attr.Number:
		return console.KeyCodec{Notation: "a number", Parse: parseNumberKey, Format: formatNumberKey, IsNumber: true}
	case attributes[0].Type == attr.Binary:
		return console.KeyCodec{Notation: "in base64", Parse: parseBinaryKey, Format: base64.StdEncoding.EncodeToString}
	}
	return console.KeyCodec{}
}

func parseNumberKey(text string) ([]byte, error) {
	number, err := attr.ParseNumber(strings.TrimSpace(text))
	return number.KeyBytes(), err
}

func formatNumberKey(key []byte) string {
	if number, ok := attr.NumberFromKey(key); ok {
		return number.Text
	}
	return ""
}

// parseBinaryKey takes text that is not base64 literally, as the CLI does.
func parseBinaryKey(text string) ([]byte, error) {
	if key, err := base64.StdEncoding.DecodeString(text); err == nil {
		return key, nil
	}
	return []byte(text), nil
}
