package console

import "net/url"

// maxLinkBytes is the maximum length of a URL that contains a key or a resume token. Keys can have
// 64 KiB, but the HTTP port accepts 16 KiB of headers, and proxies accept less.
const maxLinkBytes = 2 << 10

// link leads to a data page. If the parameters do not fit in a URL, they are in Fields, and the
// "link" template renders a form that posts them.
type link struct {
	Text, URL string
	Fields    url.Values
	Current   bool // true if the link leads to the page that contains it
}

func newLink(text, path string, params url.Values) *link {
	target := path + "?" + params.Encode()
	if len(target) > maxLinkBytes {
		return &link{Text: text, URL: path, Fields: params}
	}
	return &link{Text: text, URL: target}
}

// size returns the approximate number of bytes that the link adds to a page.
func (l *link) size() int { return len(l.URL) + len(l.Fields.Encode()) }
