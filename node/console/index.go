package console

import (
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/shellquote"
)

// indexInput is the form input for the required value of one indexed field.
type indexInput struct{ Label, Value string }

// emptyStringInput is the input that stands for the empty string. A blank input sets no condition.
const emptyStringInput = `""`

// loadIndexPage loads a page of an index query.
func (c *console) loadIndexPage(r *http.Request) (pageLayout, string, error) {
	name := r.Form.Get("index")
	b, err := c.findBucket(r.Context(), r.Form)
	f := bucketLayout("Index", b)
	if err != nil {
		return f, "", err
	}
	at := slices.IndexFunc(b.Indexes, func(ix client.Index) bool { return ix.Name == name })
	if at < 0 {
		return f, "", fmt.Errorf("%w: bucket %q has no index %.255q", errNotFound, b.Name, name)
	}
	body := &browsePage{
		bucketHeader: newBucketHeader(b, "/index", name), Input: r.Form,
		Fields: newIndexInputs(b.Indexes[at], r.Form["equal"]),
	}
	f.Body = body
	query, err := parseIndexQuery(r.Form)
	if err != nil {
		body.showList(&f, itemList{}, err)
		return f, "index", nil
	}
	f.Commands = []string{indexCommand(b.Name, name, query)}
	list, err := c.listItems(itemSource{
		path: "/index", params: r.Form, codecs: c.keyCodecsOf(b),
		read: func(resume []byte, limit int) iter.Seq2[client.Page, error] {
			query.Resume = resume
			query.Limit = limit
			return c.Indexes(b.Name).Query(r.Context(), name, query, readLevel(r.Form))
		},
	})
	body.showList(&f, list, err)
	if errors.Is(err, client.ErrPermission) {
		body.List.Problem = "An index query requires the read permission on the whole bucket."
	}
	return f, "index", nil
}

func newIndexInputs(ix client.Index, values []string) []indexInput {
	inputs := make([]indexInput, len(ix.Fields))
	for i, field := range ix.Fields {
		inputs[i].Label = formatIndexField(field)
		if i < len(values) {
			inputs[i].Value = values[i]
		}
	}
	return inputs
}

func formatIndexField(f client.IndexField) string {
	return fmt.Sprintf("%s (%s)", keyPreview([]byte(f.Pointer)), f.Type)
}

// parseIndexQuery passes values on as text. The node checks them against the types of the fields.
func parseIndexQuery(input url.Values) (client.IndexRange, error) {
	query := client.IndexRange{Prefix: input.Get("prefix"), Reverse: isDescending(input)}
	for i, value := range input["equal"] {
		if value == "" {
			continue
		}
		if len(query.Equal) < i {
			return query, formError(fmt.Sprintf("field %d has a value, so every field before it needs one too", i+1))
		}
		if value == emptyStringInput {
			value = ""
		}
		query.Equal = append(query.Equal, value)
	}
	if from := input.Get("from"); from != "" {
		query.From = &client.IndexBound{Value: from}
	}
	if to := input.Get("to"); to != "" {
		query.To = &client.IndexBound{Value: to}
	}
	return query, nil
}

func indexCommand(bucket, index string, query client.IndexRange) string {
	args := []string{bucket}
	for _, value := range query.Equal {
		args = append(args, keyArgument([]byte(value), "VALUE"))
	}
	bounds := client.Range{Prefix: []byte(query.Prefix), Reverse: query.Reverse}
	if query.From != nil {
		bounds.From = []byte(query.From.Value)
	}
	if query.To != nil {
		bounds.To = []byte(query.To.Value)
	}
	return shellquote.Command("starling query", args, append([]string{"--index", index}, rangeFlags(bounds)...)...)
}
