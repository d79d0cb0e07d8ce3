// Reads lines of "KIND HEX" and prints how Go reads each, as a line of JSON; null if it rejects the input.
package main

import (
	"bufio"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"os"
	"strings"
)

func identity(name pkix.Name) []any {
	return []any{name.CommonName, append([]string{}, name.Organization...)}
}

func read(kind string, input []byte) any {
	switch kind {
	case "certificate":
		if certificate, err := x509.ParseCertificate(input); err == nil {
			return identity(certificate.Subject)
		}
	case "request":
		block, _ := pem.Decode(input)
		if block == nil || block.Type != "CERTIFICATE REQUEST" {
			return nil
		}
		if request, err := x509.ParseCertificateRequest(block.Bytes); err == nil {
			names := append(append([]string{}, request.DNSNames...), request.EmailAddresses...)
			return []any{identity(request.Subject), names, len(request.IPAddresses), request.CheckSignature() == nil}
		}
	case "pem":
		blocks := []any{}
		for block, rest := pem.Decode(input); block != nil; block, rest = pem.Decode(rest) {
			blocks = append(blocks, []any{block.Type, len(block.Headers) > 0, len(block.Bytes)})
		}
		return blocks
	}
	return nil
}

func main() {
	out := json.NewEncoder(os.Stdout)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		kind, digits, _ := strings.Cut(lines.Text(), " ")
		input, err := hex.DecodeString(digits)
		if err == nil {
			err = out.Encode(read(kind, input))
		}
		if err != nil {
			panic(err)
		}
	}
}
