package main

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/starling-db/starling/client"
)

// progressSteps are the steps of a bar that shows a share.
const progressSteps = 1000

// exporter writes the pages of a scan.
type exporter struct {
	app   *app
	flags *exportFlags
	out   *exportOutput
	bar   *progress
	began time.Time
	saved time.Time
	// full: items are written whole, as JSON, and not their values alone.
	full bool
	// conflict is the value of exportedItem.Conflict.
	conflict string
}

// firstItems is how many items are looked at before the first is written, and firstBytes how much of their values. The pages of a scan may have few
// items, or none.
const (
	firstItems = 1000
	firstBytes = 8 << 20
)

// run writes all pages. The position is saved between pages only: a page is written whole, or again.
func (e *exporter) run(pages iter.Seq2[client.Page, error]) error {
	var first []client.Page
	items, size := 0, 0
	for page, err := range pages {
		if err != nil {
			return errors.Join(e.begin(first), err)
		}
		if e.out.written > 0 || e.full || e.app.output != "" || items+len(page.Items) == 0 { // else there is something to choose
			if err := e.page(page); err != nil {
				return err
			}
			continue
		}
		first, items, size = append(first, page), items+len(page.Items), size+valueBytes(page)
		if items >= firstItems || size >= firstBytes {
			if err := e.begin(first); err != nil {
				return err
			}
			first, items, size = nil, 0, 0
		}
	}
	return e.begin(first)
}

func valueBytes(page client.Page) (size int) {
	for _, item := range page.Items {
		for _, v := range item.Versions {
			size += len(v.Value)
		}
	}
	return size
}

// begin writes the first pages, in the form that fits them.
func (e *exporter) begin(pages []client.Page) error {
	for _, page := range pages {
		e.choose(page.Items)
	}
	for _, page := range pages {
		if err := e.page(page); err != nil {
			return err
		}
	}
	return nil
}

func (e *exporter) page(page client.Page) error {
	for n := range page.Items {
		if err := e.item(&page.Items[n]); err != nil {
			return err
		}
	}
	e.out.state.Resume, e.out.state.Offset = page.Resume, e.out.written
	e.bar.set(int64(page.Progress*progressSteps), e.out.state.Records)
	if time.Since(e.saved) < saveEvery {
		return nil
	}
	e.saved = time.Now()
	return e.out.save()
}

// choose writes items in full, though nobody asked for it, if one of the first has a value that can't be a line.
func (e *exporter) choose(items []client.Item) {
	if e.full || e.app.output != "" {
		return
	}
	for i := range items {
		for _, v := range items[i].Versions {
			if !v.Tombstone && bytes.IndexByte(v.Value, '\n') >= 0 {
				e.full, e.out.state.Full = true, true
				e.bar.note("The value of %s holds a newline, so it can't be a line: items are written in full, as with -o json.", items[i].Key)
				return
			}
		}
	}
}

func (e *exporter) item(item *client.Item) error {
	how := e.flags.siblings
	if how == "" && !e.full {
		how = siblingsError
	}
	versions, tooMany := chosen(item.Versions, how)
	if tooMany {
		e.leaveOut(item)
		return nil
	}
	if e.full {
		e.out.state.Records++
		line := newJSONItem(e.flags.call.bucket, item.Key, versions, item.Context, true)
		return encodeJSON(e.out, exportedItem{jsonItem: line, Conflict: e.conflict})
	}
	for _, v := range versions {
		if !v.Tombstone && bytes.IndexByte(v.Value, '\n') >= 0 {
			return fmt.Errorf("the value of %s holds a newline, so it can't be one line: -o json can write it", item.Key)
		}
	}
	e.out.state.Records += values(versions)
	_, err := e.out.Write(valueLines(versions))
	return err
}

// latest is the live version that was written last.
func latest(versions []client.Version) []client.Version {
	for i := len(versions) - 1; i >= 0; i-- {
		if !versions[i].Tombstone {
			return versions[i : i+1]
		}
	}
	return nil
}

func (e *exporter) leaveOut(item *client.Item) {
	e.out.state.LeftOut++
	if e.out.state.LeftOut <= shownFailures {
		e.bar.note("%s has %d siblings", item.Key, len(item.Versions))
	}
}
