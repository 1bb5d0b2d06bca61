package main

// This file writes certificates byte by byte, because crypto/x509 writes only correct ones.

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	_ "crypto/md5"
	"crypto/rand"
	"crypto/rsa"
	_ "crypto/sha1"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"maps"
	"os"
	"slices"
	"time"
)

// A certificate is the description of one, until encode is called.
type certificate struct {
	name                string
	key                 crypto.Signer
	issuer              *certificate
	version, serial     int
	notBefore, notAfter time.Time
	// extensions has the extension 2.5.29.N under the number N.
	extensions map[int][]byte
	hash       crypto.Hash
	isPSS      bool
	// omitsNull leaves out the optional parameter of an RSA algorithm.
	omitsNull bool
	// isDamaged changes a byte before the certificate is signed.
	isDamaged bool
	encoded   []byte
}

var p256Keys, otherKeys []crypto.Signer

var rsaKey crypto.Signer

func generateKeys() {
	secret := func(length int) []byte {
		digits := make([]byte, length)
		for i := 1; i < length; i++ {
			digits[i] = byte(random.IntN(256))
		}
		return digits
	}
	for range 40 {
		p256Keys = append(p256Keys, must(ecdsa.ParseRawPrivateKey(elliptic.P256(), secret(32))))
	}
	block, _ := pem.Decode(must(os.ReadFile("../rsa.pem")))
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		key = must(x509.ParsePKCS1PrivateKey(block.Bytes))
	}
	rsaKey = key.(crypto.Signer)
	otherKeys = []crypto.Signer{
		rsaKey,
		must(ecdsa.ParseRawPrivateKey(elliptic.P384(), secret(48))),
		must(ecdsa.ParseRawPrivateKey(elliptic.P521(), secret(66))),
		ed25519.NewKeyFromSeed(secret(32)),
	}
}

func der(tag byte, parts ...[]byte) []byte {
	value := must(asn1.Marshal(bytes.Join(parts, nil)))
	value[0] = tag
	return value
}

func sequence(parts ...[]byte) []byte { return der(0x30, parts...) }

func oid(numbers ...int) []byte { return must(asn1.Marshal(asn1.ObjectIdentifier(numbers))) }

func marshal(value any) []byte { return must(asn1.Marshal(value)) }

func encodeName(name string) []byte {
	return sequence(der(0x31, sequence(oid(2, 5, 4, 3), der(0x0c, []byte(name)))))
}

// set adds or replaces the extension 2.5.29.number.
func (c *certificate) set(number int, isCritical bool, value []byte) {
	c.extensions[number] = extension(oid(2, 5, 29, number), isCritical, value)
}

func extension(kind []byte, isCritical bool, value []byte) []byte {
	if isCritical {
		return sequence(kind, marshal(true), der(4, value))
	}
	return sequence(kind, der(4, value))
}

// algorithm returns the identifier of the signature, and the options that produce it.
func (c *certificate) algorithm() ([]byte, crypto.SignerOpts) {
	null := asn1.NullBytes
	if c.omitsNull {
		null = nil
	}
	rank := map[crypto.Hash]int{crypto.SHA256: 1, crypto.SHA384: 2, crypto.SHA512: 3}[c.hash]
	switch c.issuer.key.(type) {
	case ed25519.PrivateKey:
		return sequence(oid(1, 3, 101, 112)), crypto.Hash(0)
	case *ecdsa.PrivateKey:
		if rank == 0 {
			return sequence(oid(1, 2, 840, 10045, 4, 1)), crypto.SHA1
		}
		return sequence(oid(1, 2, 840, 10045, 4, 3, 1+rank)), c.hash
	}
	if c.isPSS && rank > 0 {
		hash, salt := sequence(oid(2, 16, 840, 1, 101, 3, 4, 2, rank), null), pick(c.hash.Size(), c.hash.Size(), 20)
		mask := sequence(oid(1, 2, 840, 113549, 1, 1, 8), hash)
		parameters := sequence(der(0xa0, hash), der(0xa1, mask), der(0xa2, marshal(salt)))
		return sequence(oid(1, 2, 840, 113549, 1, 1, 10), parameters), &rsa.PSSOptions{SaltLength: salt, Hash: c.hash}
	}
	number := map[crypto.Hash]int{crypto.MD5: 4, crypto.SHA1: 5}[c.hash]
	if rank > 0 {
		number = 10 + rank
	}
	return sequence(oid(1, 2, 840, 113549, 1, 1, number), null), c.hash
}

func (c *certificate) encode() []byte {
	if c.encoded != nil {
		return c.encoded
	}
	var version, extensions []byte
	if c.version > 1 {
		version = der(0xa0, marshal(c.version-1))
	}
	for _, number := range slices.Sorted(maps.Keys(c.extensions)) {
		extensions = append(extensions, c.extensions[number]...)
	}
	if c.version < 3 {
		extensions = nil
	} else if extensions != nil {
		extensions = der(0xa3, sequence(extensions))
	}
	algorithm, options := c.algorithm()
	validity := sequence(marshal(c.notBefore), marshal(c.notAfter))
	key := must(x509.MarshalPKIXPublicKey(c.key.Public()))
	content := slices.Concat(version, marshal(c.serial), algorithm, encodeName(c.issuer.name), validity, encodeName(c.name), key, extensions)
	if c.isDamaged {
		// Half of the damage is in the extensions, where most of the rules are.
		last := pick(len(content), max(len(extensions), 1))
		content[len(content)-1-random.IntN(last)] ^= pick(1, 2, 0x20, 0x80, byte(random.IntN(256)))
	}
	content = sequence(content)
	signature := must(crypto.SignMessage(c.issuer.key, rand.Reader, content, options))
	c.encoded = sequence(content, algorithm, der(3, []byte{0}, signature))
	return c.encoded
}

func encodeAll(certificates []*certificate) [][]byte {
	var all [][]byte
	for _, c := range certificates {
		all = append(all, c.encode())
	}
	return all
}
