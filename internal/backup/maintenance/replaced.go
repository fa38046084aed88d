package maintenance

import "slices"

// clippedLifetimes returns t.lifetimes, but ends each lifetime no later than the creation of a
// newer bucket with the same name. This matters if the metadata that recorded the drop is missing.
// Older metadata then still lists the dropped bucket, although a restore by that name would find
// the newer bucket.
func (t *timeline) clippedLifetimes() []bucketLifetime {
	byName := make(map[string][]Bucket)
	for _, b := range t.buckets {
		if b.Name != "" {
			byName[b.Name] = append(byName[b.Name], b)
		}
	}
	lifetimes := slices.Clone(t.lifetimes)
	for i, l := range lifetimes {
		for _, newer := range byName[t.buckets[bucketKey{l.ID, l.Created}].Name] {
			if newer.CreatedAt > l.Created {
				lifetimes[i].times.End = min(lifetimes[i].times.End, newer.CreatedAt.Boundary())
			}
		}
	}
	return lifetimes
}
