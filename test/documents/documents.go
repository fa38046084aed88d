// Package documents generates JSON documents that resemble an application's, for tests whose result
// depends on how well data compresses. Only field names and enumerations repeat. IDs, names, times and
// numbers are random, and free text draws on a vocabulary of 20,000 random words.
package documents

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"time"
)

// MinBytes and MaxBytes bound the size of a document.
const (
	MinBytes = 300
	MaxBytes = 4000
)

// Generator produces a deterministic sequence of documents. It is not safe for concurrent use.
type Generator struct {
	rng        *rand.Rand
	vocabulary []string
	wordRank   *rand.Zipf
}

// New returns the generator for a seed.
func New(seed uint64) *Generator {
	g := &Generator{rng: rand.New(rand.NewPCG(seed, 0)), vocabulary: make([]string, 20_000)}
	for i := range g.vocabulary {
		g.vocabulary[i] = g.name()
	}
	g.wordRank = rand.NewZipf(g.rng, 1.05, 2, uint64(len(g.vocabulary)-1))
	return g
}

type object = map[string]any

// Next returns a customer, an order, a session or a support ticket, without white space. The sizes
// are roughly log-uniform, so small documents are the most frequent.
func (g *Generator) Next() []byte {
	kinds := []struct {
		root, element func() object
		list          string
	}{
		{g.customer, g.address, "addresses"}, {g.order, g.orderLine, "lines"},
		{g.session, g.event, "events"}, {g.ticket, g.comment, "comments"},
	}
	kind := kinds[g.rng.IntN(len(kinds))]
	target := int(MinBytes * math.Pow(float64(MaxBytes)/MinBytes, g.rng.Float64()))
	doc := kind.root()
	encoded := marshal(doc)
	for list := []object(nil); len(encoded) < target; {
		list = append(list, kind.element())
		doc[kind.list] = list
		longer := marshal(doc)
		if len(longer) > MaxBytes {
			break
		}
		encoded = longer
	}
	return encoded
}

// UUID returns a random UUID.
func (g *Generator) UUID() string {
	r := g.rng
	return fmt.Sprintf("%08x-%04x-4%03x-%04x-%012x",
		r.Uint32(), r.IntN(1<<16), r.IntN(1<<12), 0x8000+r.IntN(1<<14), r.Int64N(1<<48))
}

func marshal(doc object) []byte {
	b, err := json.Marshal(doc)
	if err != nil {
		panic(err) // a document contains only strings, finite numbers and lists
	}
	return b
}

func (g *Generator) customer() object {
	return object{
		"id": g.UUID(), "firstName": g.name(), "lastName": g.name(), "email": g.email(), "createdAt": g.timestamp(),
		"phone": fmt.Sprint("+", g.rng.Int64N(1e11)), "plan": g.oneOf("free", "team", "enterprise"),
		"verified": g.rng.IntN(2) == 0,
	}
}

func (g *Generator) address() object {
	return object{
		"id": g.UUID(), "street": fmt.Sprint(g.rng.IntN(900), " ", g.name()), "city": g.name(),
		"postalCode": fmt.Sprint(g.rng.IntN(1e5)), "country": g.oneOf("US", "DE", "BR", "IN", "JP", "FR"),
		"latitude": float64(g.rng.IntN(9e7)) / 1e6, "longitude": float64(g.rng.IntN(18e7)) / 1e6,
	}
}

func (g *Generator) order() object {
	return object{
		"order_id": g.UUID(), "customer_id": g.UUID(), "placed_at": g.timestamp(), "total": g.price(),
		"status": g.oneOf("pending", "paid", "shipped", "returned"), "currency": g.oneOf("USD", "EUR", "JPY"),
	}
}

func (g *Generator) orderLine() object {
	return object{
		"sku": fmt.Sprintf("%08X", g.rng.Uint32()), "title": g.text(2, 6), "quantity": 1 + g.rng.IntN(5),
		"unit_price": g.price(), "seller": g.name(), "gift_wrap": g.rng.IntN(9) == 0,
	}
}

func (g *Generator) session() object {
	return object{
		"sessionId": g.UUID(), "userId": g.UUID(), "startedAt": g.timestamp(),
		"csrfToken": fmt.Sprintf("%016x%016x", g.rng.Uint64(), g.rng.Uint64()),
		"browser":   fmt.Sprint(g.oneOf("Chrome/", "Firefox/", "Safari/"), 100+g.rng.IntN(40)),
	}
}

func (g *Generator) event() object {
	return object{
		"eventId": g.UUID(), "type": g.oneOf("page_view", "click", "search", "add_to_cart"), "time": g.timestamp(),
		"path": fmt.Sprint("/", g.word(), "/", g.rng.IntN(1e6)), "durationMs": g.rng.IntN(30_000),
	}
}

func (g *Generator) ticket() object {
	return object{
		"ticket": g.UUID(), "subject": g.text(3, 9), "reporter": g.email(), "opened": g.timestamp(),
		"priority": g.oneOf("low", "normal", "high", "urgent"), "labels": []string{g.word(), g.word()},
	}
}

func (g *Generator) comment() object {
	return object{"comment": g.UUID(), "author": g.email(), "posted": g.timestamp(), "body": g.text(5, 40)}
}

func (g *Generator) oneOf(choices ...string) string { return choices[g.rng.IntN(len(choices))] }
func (g *Generator) price() float64                 { return float64(g.rng.IntN(50_000)) / 100 }
func (g *Generator) email() string                  { return g.name() + "@" + g.word() + ".example" }
func (g *Generator) word() string                   { return g.vocabulary[g.wordRank.Uint64()] }

func (g *Generator) timestamp() string {
	return time.UnixMilli(1.7e12 + g.rng.Int64N(1e11)).UTC().Format(time.RFC3339Nano)
}

// name returns 3 to 9 random letters, with about the frequencies of English.
func (g *Generator) name() string {
	const letters = "eeeeeetttttaaaaooooiiiinnnnsssshhhrrrddllccuummwfgypbvkjxqz"
	b := make([]byte, 3+g.rng.IntN(7))
	for i := range b {
		b[i] = letters[g.rng.IntN(len(letters))]
	}
	return string(b)
}

func (g *Generator) text(minWords, maxWords int) string {
	words := make([]string, minWords+g.rng.IntN(maxWords-minWords+1))
	for i := range words {
		words[i] = g.word()
	}
	return strings.Join(words, " ")
}
