package dynamodb

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/starling-db/starling/node/dynamodb/table"
)

const maxTags = 50

type tag struct {
	Key   string `check:"required,max=128"`
	Value string `check:"max=256"`
}

var tagCharacters = regexp.MustCompile(`^[\pL\pZ\pN_.:/=+@-]*$`)

func addTags(s *table.Schema, tags []tag) error {
	added := map[string]string{}
	for _, t := range tags {
		switch _, duplicate := added[t.Key]; {
		case duplicate:
			return invalidf("duplicate tag key %q", t.Key)
		case strings.HasPrefix(t.Key, "aws:"):
			return invalidf("tag key %q has the reserved prefix aws:", t.Key)
		case !tagCharacters.MatchString(t.Key + t.Value):
			return invalidf("tag %q can contain only letters, digits, spaces and the characters _.:/=+@-", t.Key)
		}
		added[t.Key] = t.Value
	}
	if s.Tags == nil {
		s.Tags = map[string]string{}
	}
	if maps.Copy(s.Tags, added); len(s.Tags) > maxTags {
		return invalidf("a table can have at most %d tags", maxTags)
	}
	return nil
}

type tagResourceInput struct {
	ResourceArn string `check:"required,arn"`
	Tags        []tag  `check:"required,min=1"`
}

func (r *request) tagResource(ctx context.Context, in *tagResourceInput) (any, error) {
	_, err := r.alterSchema(ctx, in.ResourceArn, func(t *tableInfo) error { return addTags(t.Schema, in.Tags) })
	return jsonObject{}, err
}

type untagResourceInput struct {
	ResourceArn string   `check:"required,arn"`
	TagKeys     []string `check:"required,min=1"`
}

func (r *request) untagResource(ctx context.Context, in *untagResourceInput) (any, error) {
	_, err := r.alterSchema(ctx, in.ResourceArn, func(t *tableInfo) error {
		for _, key := range in.TagKeys {
			delete(t.Tags, key)
		}
		return nil
	})
	return jsonObject{}, err
}

type listTagsOfResourceInput struct {
	ResourceArn string `check:"required,arn"`
	NextToken   string
}

func (r *request) listTagsOfResource(ctx context.Context, in *listTagsOfResourceInput) (any, error) {
	if in.NextToken != "" {
		return nil, invalidf("NextToken is invalid: the first page has all tags")
	}
	t, err := r.refreshAndFindTable(ctx, in.ResourceArn)
	if err != nil {
		return nil, err
	}
	tags := []tag{}
	for _, key := range slices.Sorted(maps.Keys(t.Tags)) {
		tags = append(tags, tag{key, t.Tags[key]})
	}
	return jsonObject{"Tags": tags}, nil
}
