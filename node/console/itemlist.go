package console

import (
	"encoding/base64"
	"errors"
	"iter"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// A list of items ends at the first of these limits, and links to the rest.
const (
	itemsPerPage = 50
	// maxListValueBytes limits the values that a list reads. It keeps only their previews.
	maxListValueBytes = 8 << 20
	// maxListLinkBytes limits the links of a list, which contain whole keys, unless it has one row.
	maxListLinkBytes = itemsPerPage * maxLinkBytes
	// maxUnfoldedBytes is the size budget for the indented form of one row's value.
	maxUnfoldedBytes = 1 << 10
	// maxListTime is the time after which a list ends as soon as its resume token has advanced. A
	// prefix scan advances only at a match or at the end of a ring partition, so it may continue
	// until requestTimeout.
	maxListTime = 2 * time.Second
)

// itemSource describes a scan or a query.
type itemSource struct {
	// path and params address the page that lists the items. The parameter "after" is the resume token.
	path   string
	params url.Values
	codecs keyCodecs
	// read returns up to limit items that follow a resume token.
	read func(resume []byte, limit int) iter.Seq2[client.Page, error]
	// sortKeysOnly is true if all items have the same partition key.
	sortKeysOnly bool
	// current is the key of the item that the page shows in detail, if any.
	current client.Key
}

// itemList is the data of the "items" template.
type itemList struct {
	KeyHeading  string
	Rows        []itemRow
	First, Next *link
	Progress    string // the share of the bucket that an unfinished scan has covered
	Problem     string
	ReadOne     *link // repeats a read that too few owners answered with R = 1
	IsOneOwner  bool  // the list was read with R = 1
}

// itemRow is one row of an itemList. Value and Size describe the newest version that has a value.
type itemRow struct {
	Link              *link
	Sort, Value, Size string
	Versions          int
	// Indented is the start of a JSON value, which the user can unfold. It is nil for other values.
	Indented *formattedValue
}

// listItems reads one list from source. If the read fails, the list has the rows so far.
func (c *console) listItems(source itemSource) (itemList, error) {
	list := itemList{KeyHeading: "Key"}
	if source.sortKeysOnly {
		list.KeyHeading = "Sort key"
	}
	after := source.params.Get("after")
	if after != "" {
		list.First = source.pageLink("First page", nil)
	}
	start, err := base64.RawURLEncoding.DecodeString(after)
	if err != nil {
		return list, formError("the link to this page is corrupt; start again from the first page")
	}
	reader := listReader{source: source, start: start, now: c.Now, deadline: c.Now().Add(maxListTime)}
	err = reader.read(itemsPerPage)
	// A resume token cannot point into a page, so an oversized page is read again with a lower limit.
	for errors.Is(err, errKeysTooLong) {
		err = reader.read(reader.lowerLimit)
	}
	list.Rows = reader.rows
	list.ReadOne, list.IsOneOwner = oneOwnerLink(source.path, source.params, err), readsOneOwner(source.params)
	if reader.hasAdvanced() {
		list.Next = source.pageLink("Next page", reader.resume)
		if reader.progress > 0 {
			list.Progress = humanize.Percent(reader.progress)
		}
	}
	return list, err
}

var errKeysTooLong = errors.New("the keys of the first page exceed maxListLinkBytes")

// listReader collects the rows of one list from the pages of a scan or query.
type listReader struct {
	source   itemSource
	start    []byte // the resume token before the first row
	now      func() time.Time
	deadline time.Time

	rows       []itemRow
	resume     []byte // the resume token after the last row; empty at the end of the source
	progress   float64
	lowerLimit int // the number of rows that fit, after errKeysTooLong
}

func (l *listReader) hasAdvanced() bool {
	return len(l.resume) > 0 && string(l.resume) != string(l.start)
}

func (l *listReader) read(limit int) error {
	valueBytes := 0
	for page, err := range l.source.read(l.start, limit) {
		if err != nil {
			return err
		}
		rows := l.rows
		for _, item := range page.Items {
			rows = append(rows, l.source.newRow(item))
			for _, v := range item.Versions {
				valueBytes += len(v.Value)
			}
		}
		if fit := countFittingRows(rows); fit < len(rows) {
			if len(l.rows) > 0 {
				return nil
			}
			l.lowerLimit = fit
			return errKeysTooLong
		}
		l.rows = rows
		l.resume = page.Resume
		l.progress = page.Progress
		if page.Progress == 1 {
			break
		}
		isFull := len(rows) >= limit || valueBytes >= maxListValueBytes
		isLate := l.hasAdvanced() && l.now().After(l.deadline)
		if isFull || isLate {
			return nil
		}
	}
	l.resume = nil
	return nil
}

// countFittingRows returns the number of leading rows that respect maxListLinkBytes.
func countFittingRows(rows []itemRow) int {
	size := 0
	for i, row := range rows {
		size += row.Link.size()
		if i > 0 && size > maxListLinkBytes {
			return i
		}
	}
	return len(rows)
}

func (s itemSource) pageLink(text string, resume []byte) *link {
	params := maps.Clone(s.params)
	params.Del("after")
	if len(resume) > 0 {
		params.Set("after", base64.RawURLEncoding.EncodeToString(resume))
	}
	return newLink(text, s.path, params)
}

func (s itemSource) newRow(item client.Item) itemRow {
	key := item.Key
	row := itemRow{Versions: len(item.Versions)}
	row.Link = newLink(s.codecs.Partition.preview(key.Partition), "/key", s.codecs.params(s.params.Get("bucket"), key))
	row.Link.Current = s.current.Partition != nil && string(key.Sort) == string(s.current.Sort)
	if s.sortKeysOnly {
		row.Link.Text = s.codecs.Sort.preview(key.Sort)
	} else if len(key.Sort) > 0 {
		row.Sort = s.codecs.Sort.preview(key.Sort)
	}
	for _, v := range slices.Backward(item.Versions) {
		if v.Tombstone {
			continue
		}
		row.Value = valuePreview(v.Value)
		row.Size = humanize.Bytes(uint64(len(v.Value)))
		if shown := formatValue(v.Value, maxUnfoldedBytes); shown.Form == "JSON" {
			row.Indented = &shown
		}
		break
	}
	return row
}
