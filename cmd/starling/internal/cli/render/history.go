package render

import (
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// PastItem is the JSON form of an item's archived state.
type PastItem struct {
	Item
	Change    client.ItemChange `json:"change"`
	Time      string            `json:"time"`
	At        string            `json:"at"`
	Uncertain bool              `json:"uncertain"`
	Notices   []HistoryNotice   `json:"notices,omitempty"`
}

// HistoryNotice is the JSON form of a client.HistoryNotice.
type HistoryNotice struct {
	Kind    string `json:"notice"`
	From    string `json:"from"`
	To      string `json:"to"`
	Message string `json:"message"`
}

// NewPastItem returns the JSON form of r.
func NewPastItem(bucket string, key client.Key, r *client.PastResult) PastItem {
	item := PastItem{
		Item: NewItem(bucket, key, r.Versions, client.Context{}, true), Change: r.Change,
		Time: humanize.Time(r.Time), At: FormatTimeSeconds(r.At), Uncertain: r.Uncertain,
	}
	item.Found = new(r.Found())
	for _, n := range r.Notices {
		item.Notices = append(item.Notices, NewHistoryNotice(n))
	}
	return item
}

// NewHistoryNotice returns the JSON form of n.
func NewHistoryNotice(n client.HistoryNotice) HistoryNotice {
	return HistoryNotice{n.Kind, FormatTimeSeconds(n.From), FormatTimeSeconds(n.To), n.Message}
}
