// Reads a JSON list of texts, and writes a list of what Go's standard library makes of each.
// The argument names the parser. See lib/api/tests/suite/needs_go.rs.
package main

import (
	"encoding/json"
	"log"
	"net/url"
	"os"
)

func parts(parsed *url.URL, err error) any {
	if err != nil {
		return err.Error()
	}
	return []any{
		parsed.Scheme, parsed.Opaque, parsed.User != nil, parsed.Host, parsed.Hostname(), parsed.Port(),
		parsed.EscapedPath(), parsed.RawQuery, parsed.Fragment,
	}
}

var parsers = map[string]func(string) any{
	"url":     func(text string) any { return parts(url.Parse(text)) },
	"request": func(text string) any { return parts(url.ParseRequestURI(text)) },
	"query": func(text string) any {
		// As in net/http, the valid pairs count and the error is dropped.
		values, _ := url.ParseQuery(text)
		return values
	},
	"json": func(text string) any {
		var value any
		if err := json.Unmarshal([]byte(text), &value); err != nil {
			return nil
		}
		return value
	},
}

func main() {
	var texts []string
	if err := json.NewDecoder(os.Stdin).Decode(&texts); err != nil {
		log.Fatal(err)
	}
	var results []any
	for _, text := range texts {
		results = append(results, parsers[os.Args[1]](text))
	}
	if err := json.NewEncoder(os.Stdout).Encode(results); err != nil {
		log.Fatal(err)
	}
}
