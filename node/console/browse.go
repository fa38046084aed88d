package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/encoding/shellquote"
)

// maxConcurrentDataPages is the maximum number of pages that read items at once. Each may hold an
// item of the maximum size.
const maxConcurrentDataPages = 4

// dataPage wraps the loader of a page that reads items. The loader finds its parameters in r.Form.
// It must not set pageLayout.Status, because every automatic refresh would read the items again.
func (c *console) dataPage(load pageLoader) pageLoader {
	return func(r *http.Request) (pageLayout, string, error) {
		_ = r.ParseForm() // malformed parameters are dropped, as on the other pages
		if err := checkChoices(r.Form); err != nil {
			return pageLayout{}, "", err
		}
		release, err := workers.Acquire(r.Context(), c.dataPageSem)
		if err != nil {
			return pageLayout{}, "", errors.New("too many pages are reading items on this node; try again shortly")
		}
		defer release()
		return load(r)
	}
}

// checkChoices checks the parameters that have a fixed set of values.
func checkChoices(input url.Values) error {
	for name, choices := range map[string][]string{
		"form": {"text", "hex"}, "order": {"ascending", "descending"}, "replicas": {"all", "one"},
	} {
		if value := input.Get(name); value != "" && !slices.Contains(choices, value) {
			return formError(fmt.Sprintf("invalid parameter %s=%.100q: must be one of %q", name, value, choices))
		}
	}
	return nil
}

func readsOneOwner(params url.Values) bool { return params.Get("replicas") == "one" }

// readLevel returns the consistency level of a page's reads.
func readLevel(params url.Values) client.CallOption {
	if readsOneOwner(params) {
		return client.R(client.One)
	}
	return client.R(client.Default)
}

// oneOwnerLink returns a link that repeats a failed read at R = 1, or nil if that cannot help.
func oneOwnerLink(path string, params url.Values, err error) *link {
	if !errors.Is(err, client.ErrQuorum) || readsOneOwner(params) {
		return nil
	}
	params = maps.Clone(params)
	params.Set("replicas", "one")
	return newLink("Accept the answer of one owner", path, params)
}

// browsePage is the data of the pages that list a bucket, a partition key or an index.
type browsePage struct {
	bucketHeader
	Input  url.Values
	Codecs keyCodecs
	Fields []indexInput // set only for an index
	List   *itemList    // nil until the user has entered the required input
}

// HasLongInput reports whether the page's form must be posted; see maxLinkBytes.
func (p *browsePage) HasLongInput() bool { return len(p.Input.Encode()) > maxLinkBytes }

// showList adds a list and the error of its read to a page. An error does not replace the page,
// because the user needs the form to correct the input.
func (p *browsePage) showList(f *pageLayout, list itemList, err error) {
	if err != nil {
		list.Problem = errorMessage(err)
		f.Code = httpStatus(err)
	}
	p.List = &list
}

// loadItemsPage loads a page of a bucket scan.
func (c *console) loadItemsPage(r *http.Request) (pageLayout, string, error) {
	b, err := c.findBucket(r.Context(), r.Form)
	f := bucketLayout("Items", b)
	if err != nil {
		return f, "", err
	}
	body := &browsePage{bucketHeader: newBucketHeader(b, "/items", ""), Input: r.Form, Codecs: c.keyCodecsOf(b)}
	f.Body = body
	prefix, err := body.Codecs.Partition.parsePrefix(r.Form.Get("prefix"), r.Form.Get("form"))
	if err != nil {
		body.showList(&f, itemList{}, err)
		return f, "items", nil
	}
	f.Commands = []string{shellquote.Command("starling scan", []string{b.Name}, keyFlag("--prefix", prefix)...)}
	list, err := c.listItems(itemSource{
		path: "/items", params: r.Form, codecs: body.Codecs,
		read: func(resume []byte, limit int) iter.Seq2[client.Page, error] {
			scan := client.ScanOptions{Prefix: prefix, Resume: resume, Limit: limit}
			return c.Cluster.Scan(r.Context(), b.Name, scan, readLevel(r.Form))
		},
	})
	body.showList(&f, list, err)
	switch {
	case len(prefix) == 0 && errors.Is(err, client.ErrPermission):
		body.List.Problem = "You lack the read permission on the whole bucket. " +
			"If you have it on a key prefix, enter that prefix."
	case len(prefix) > 0 && err != nil && isPastDeadline(r.Context()):
		body.List.Problem = fmt.Sprintf("The scan found no further key with this prefix within %v. "+
			"Query a partition key, or run the command below, which has no time limit.", requestTimeout)
	}
	return f, "items", nil
}

// isPastDeadline does not use ctx.Err, because a call can time out before the timer of ctx has fired.
func isPastDeadline(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) <= 0
}

// loadPartitionPage loads a page of the items that share a partition key.
func (c *console) loadPartitionPage(r *http.Request) (pageLayout, string, error) {
	b, err := c.findBucket(r.Context(), r.Form)
	f := bucketLayout("Partition key", b)
	if err != nil {
		return f, "", err
	}
	body := &browsePage{bucketHeader: newBucketHeader(b, "/partition", ""), Input: r.Form, Codecs: c.keyCodecsOf(b)}
	f.Body = body
	if r.Form.Get("key") == "" {
		f.Commands = []string{shellquote.Command("starling query", []string{b.Name, "KEY"})}
		return f, "partition", nil
	}
	partition, sortKeys, err := parsePartitionQuery(r.Form, body.Codecs)
	if err != nil {
		body.showList(&f, itemList{}, err)
		return f, "partition", nil
	}
	args := []string{b.Name, keyArgument(body.Codecs.Partition.argument(partition), "KEY")}
	typed := sortKeys
	typed.From = body.Codecs.Sort.argument(sortKeys.From)
	typed.To = body.Codecs.Sort.argument(sortKeys.To)
	f.Commands = []string{shellquote.Command("starling query", args, rangeFlags(typed)...)}
	list, err := c.listItems(c.partitionSource(r.Context(), r.Form, body.Codecs, partition, sortKeys))
	body.showList(&f, list, err)
	return f, "partition", nil
}

func parsePartitionQuery(input url.Values, codecs keyCodecs) (partition []byte, sortKeys client.Range, err error) {
	parse := func(name string, parsePart func(text, form string) ([]byte, error)) []byte {
		part, partErr := parsePart(input.Get(name), input.Get("form"))
		err = cmp.Or(err, partErr)
		return part
	}
	partition = parse("key", codecs.Partition.parse)
	sortKeys = client.Range{
		Prefix: parse("prefix", codecs.Sort.parsePrefix),
		From:   parse("from", codecs.Sort.parse), To: parse("to", codecs.Sort.parse), Reverse: isDescending(input),
	}
	return partition, sortKeys, err
}

func isDescending(input url.Values) bool { return input.Get("order") == "descending" }

func (c *console) partitionSource(
	ctx context.Context, params url.Values, codecs keyCodecs, partition []byte, sortKeys client.Range,
) itemSource {
	return itemSource{
		path: "/partition", params: params, codecs: codecs, sortKeysOnly: true,
		read: func(resume []byte, limit int) iter.Seq2[client.Page, error] {
			sortKeys.Resume = resume
			sortKeys.Limit = limit
			return c.Cluster.Query(ctx, params.Get("bucket"), partition, sortKeys, readLevel(params))
		},
	}
}
