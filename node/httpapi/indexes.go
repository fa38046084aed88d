package httpapi

import (
	"cmp"
	"context"
	"net/http"

	"github.com/starling-db/starling/client"
)

func (r *request) listIndexes(ctx context.Context) error {
	indexes, err := r.client.Indexes(r.bucket).List(ctx)
	if err != nil {
		return err
	}
	return r.sendJSON(http.StatusOK, jsonObject{"indexes": indexes})
}

func (r *request) createIndex(ctx context.Context) error {
	var in struct {
		Fields []client.IndexField `json:"fields"`
	}
	if err := r.readJSON(ctx, maxBucketBodyBytes, &in); err != nil {
		return err
	}
	switch created, err := r.client.Indexes(r.bucket).Create(ctx, r.index, in.Fields); {
	case err != nil:
		return err
	case created:
		return r.sendStatus(http.StatusCreated)
	}
	return r.sendStatus(http.StatusNoContent)
}

func (r *request) dropIndex(ctx context.Context) error {
	if err := r.client.Indexes(r.bucket).Drop(ctx, r.index); err != nil {
		return err
	}
	return r.sendStatus(http.StatusNoContent)
}

func (r *request) queryIndex(ctx context.Context) (err error) {
	from, fromErr := r.indexBound("from", "after")
	to, toErr := r.indexBound("to", "before")
	if err := cmp.Or(fromErr, toErr); err != nil {
		return err
	}
	q := client.IndexRange{
		Equal: r.queryValues["equal"], From: from, To: to, Prefix: string(r.page.Prefix),
		Limit: r.page.Limit, Reverse: r.page.Reverse, Resume: r.page.Resume, KeysOnly: r.keysOnly,
	}
	var page client.Page
	for page, err = range r.client.Indexes(r.bucket).Query(ctx, r.index, q, r.opts...) {
		break
	}
	if err != nil {
		return err
	}
	return r.sendItems(page.Items, page.Resume)
}

// indexBound returns the bound that one of two query parameters sets, or nil.
func (p *params) indexBound(inclusive, exclusive string) (*client.IndexBound, error) {
	switch query := p.queryValues; {
	case query.Has(inclusive) && query.Has(exclusive):
		return nil, invalidf("%s cannot be combined with %s", inclusive, exclusive)
	case query.Has(inclusive):
		return &client.IndexBound{Value: query.Get(inclusive)}, nil
	case query.Has(exclusive):
		return &client.IndexBound{Value: query.Get(exclusive), Exclusive: true}, nil
	}
	return nil, nil
}
