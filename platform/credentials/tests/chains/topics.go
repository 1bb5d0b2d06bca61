package main

// This file changes a valid chain in the ways that matter to a verifier.

import (
	"crypto"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"
)

// A scenario starts as a valid chain of up to three intermediates.
type scenario struct {
	// path leads from the leaf to the root.
	path, sent, trusted []*certificate
	host                string
}

const (
	keyID, keyUsage, altNames, basicConstraints     = 14, 15, 17, 19
	nameConstraints, revocationLists, policies      = 30, 31, 32
	policyMappings, issuerKeyID, policyConstraints  = 33, 35, 36
	extendedKeyUsage, inhibitAnyPolicy, unknownKind = 37, 54, 99
)

func newCA(name string, issuer *certificate) *certificate {
	c := &certificate{
		name: name, key: pick(p256Keys...), issuer: issuer, version: 3, serial: 1 + random.IntN(1000),
		notBefore: now.Add(-time.Hour), notAfter: now.Add(time.Hour), extensions: map[int][]byte{}, hash: crypto.SHA256,
	}
	if issuer == nil {
		c.issuer = c
	}
	c.set(basicConstraints, true, sequence(marshal(true)))
	return c
}

func newScenario() *scenario {
	path := []*certificate{newCA("root", nil)}
	for i := range 1 + pick(0, 1, 1, 2, 3) {
		path = slices.Insert(path, 0, newCA(fmt.Sprint("level ", i), path[0]))
	}
	delete(path[0].extensions, basicConstraints)
	path[0].set(altNames, false, sequence(dns("a.example.com")))
	last := len(path) - 1
	return &scenario{path, slices.Clone(path[:last]), slices.Clone(path[last:]), pick("", "a.example.com")}
}

func (s *scenario) leaf() *certificate { return s.path[0] }
func (s *scenario) any() *certificate  { return pick(s.path...) }
func (s *scenario) ca() *certificate   { return pick(s.path[1:]...) }

// twin returns another certificate for the same name and key.
func twin(c, issuer *certificate) *certificate {
	other := *c
	other.extensions, other.issuer, other.serial = maps.Clone(c.extensions), issuer, c.serial+1
	return &other
}

func dns(name string) []byte   { return der(0x82, []byte(name)) }
func email(name string) []byte { return der(0x81, []byte(name)) }
func uri(name string) []byte   { return der(0x86, []byte(name)) }
func ip(text string) []byte    { return der(0x87, netip.MustParseAddr(text).AsSlice()) }

func network(text string) []byte {
	prefix := netip.MustParsePrefix(text)
	return der(0x87, prefix.Addr().AsSlice(), net.CIDRMask(prefix.Bits(), prefix.Addr().BitLen()))
}

func anyName() []byte {
	return pick(
		dns(pick("example.com", "a.example.com", "B.Example.com", "*.example.com", "x.a.example.com", "badexample.com", "other.org", "a..com", "example.com.", "")),
		email(pick("ann@example.com", "Ann@example.com", "ann@EXAMPLE.com", "ann@a.example.com", "bob@other.org", "ann", "a..b@example.com")),
		uri(pick("spiffe://example.com/ann", "https://u@A.example.com:443/?q", "https://other.org", "urn:uuid:1", "https://10.0.0.1/", "https://[::1]/", "https://a..com", "https://a.com:x", "://a", "https://a.com/%zz")),
		ip(pick("10.0.0.1", "10.1.2.3", "192.0.2.1", "fd00::1", "::1")),
	)
}

func anySubtree() []byte {
	domain := pick("example.com", "example.com", ".example.com", "a.example.com", "b.example.COM", "other.org", "com", "")
	rare := pick(der(0xa4, encodeName("root")), dns("example.com."), uri("10.0.0.1"), email("a b@example.com"), der(0x87, []byte{10, 0, 0, 0, 255, 0, 255, 0}))
	addresses := network(pick("10.0.0.0/8", "10.0.0.0/23", "0.0.0.0/0", "fd00::/8", "::/0"))
	return sequence(pick(dns(domain), dns(domain), dns(domain), email(domain), email("ann@Example.com"), uri(domain), uri(domain), addresses, addresses, rare))
}

func anyPolicy() []byte { return pick(oid(1, 2, 3), oid(1, 2, 3), oid(1, 2, 4), oid(2, 5, 29, 32, 0)) }

// optional returns nothing for an empty list.
func optional(tag byte, parts [][]byte) []byte {
	if len(parts) == 0 {
		return nil
	}
	return der(tag, parts...)
}

type topic struct {
	name  string
	apply func(*scenario)
}

// topics has the larger ones several times.
var topics = []topic{
	{"validity", changeValidity},
	{"versions", func(s *scenario) { s.any().version = pick(1, 1, 2, 4) }},
	{"serials", func(s *scenario) { s.any().serial = pick(0, -1, 128, 1<<62) }},
	{"basic constraints", changeBasicConstraints},
	{"path length", func(s *scenario) {
		s.any().set(basicConstraints, true, sequence(marshal(true), marshal(pick(-1, 0, 0, 1, 2))))
	}},
	{"key usage", func(s *scenario) {
		s.any().set(keyUsage, oneIn(2), der(3, pick([]byte{0}, []byte{7, 0x80}, []byte{2, 4}, []byte{1, 0x86}, []byte{7, 0, 0x80}, []byte{3, 4})))
	}},
	{"extended key usage", changePurposes},
	{"name constraints", constrainNames}, {"name constraints", constrainNames},
	{"name constraints", constrainNames}, {"name constraints", constrainNames},
	{"policies", constrainPolicies}, {"policies", constrainPolicies},
	{"other extensions", addExtension},
	{"signatures", changeSignature},
	{"trusted leaves", trustLeaf},
	{"cross-signing", crossSign},
	{"order", reorder},
	{"hosts", changeHosts}, {"hosts", changeHosts},
	{"many issuers", addIssuers},
	{"damage", damage}, {"damage", damage}, {"damage", damage},
}

func changeValidity(s *scenario) {
	c := s.any()
	c.notBefore = pick(c.notBefore, now, now.Add(time.Second), time.Date(1950, 1, 1, 0, 0, 0, 0, time.UTC))
	c.notAfter = pick(now, now.Add(-time.Second), now.AddDate(20, 0, 0), time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC))
}

func changeBasicConstraints(s *scenario) {
	c := s.any()
	c.set(basicConstraints, oneIn(2), pick(sequence(), sequence(marshal(false)), sequence(marshal(true)), sequence(marshal(1))))
	if oneIn(4) {
		delete(c.extensions, basicConstraints)
	}
}

func changePurposes(s *scenario) {
	purpose := func() []byte {
		return pick(oid(1, 3, 6, 1, 5, 5, 7, 3, pick(1, 2)), oid(1, 3, 6, 1, 5, 5, 7, 3, pick(1, 2, 3)), oid(2, 5, 29, 37, 0), oid(1, 2, 3))
	}
	for range 2 {
		s.any().set(extendedKeyUsage, oneIn(2), sequence(some(2, purpose)...))
	}
}

func constrainNames(s *scenario) {
	s.host = ""
	for range pick(1, 1, 2) {
		s.any().set(altNames, false, sequence(anyName(), slices.Concat(some(1, anyName)...)))
		s.leaf().set(altNames, false, sequence(anyName()))
		s.ca().set(nameConstraints, oneIn(2), sequence(optional(0xa0, some(3, anySubtree)), optional(0xa1, some(2, anySubtree))))
	}
}

func constrainPolicies(s *scenario) {
	count := func() []byte { return []byte{pick[byte](0, 0, 1, 2)} }
	for _, c := range s.path {
		if !oneIn(8) {
			c.set(policies, oneIn(2), sequence(sequence(anyPolicy()), optional(0x30, some(1, func() []byte { return oid(1, 2, 5) }))))
		}
		if oneIn(2) {
			c.set(policyConstraints, oneIn(2), sequence(optional(0x80, some(1, count)), optional(0x81, some(1, count))))
		}
		if oneIn(3) {
			c.set(policyMappings, oneIn(2), sequence(sequence(oid(1, 2, pick(3, 4, 5)), oid(1, 2, pick(3, 4, 5)))))
		}
		if oneIn(4) {
			c.set(inhibitAnyPolicy, true, der(2, count()))
		}
	}
	if oneIn(3) {
		c := s.ca()
		c.name = c.issuer.name
	}
}

func addExtension(s *scenario) {
	address := uri("http://example.com/ca")
	s.any().extensions[100+random.IntN(2)] = pick(
		extension(oid(2, 5, 29, unknownKind), oneIn(2), sequence()),
		extension(oid(1, 2, pick(3, 1<<31-1, 1<<31)), oneIn(2), []byte("not DER")),
		extension(oid(2, 5, 29, keyID), oneIn(3), der(4, []byte{1})),
		extension(oid(2, 5, 29, issuerKeyID), oneIn(3), sequence(der(0x80, []byte{2}))),
		extension(oid(2, 5, 29, revocationLists), oneIn(2), sequence(sequence(der(0xa0, der(pick[byte](0xa0, 0xa1), address))))),
		extension(oid(1, 3, 6, 1, 5, 5, 7, 1, 1), oneIn(3), sequence(sequence(oid(1, 3, 6, 1, 5, 5, 7, 48, 2), address))),
		extension(oid(2, 5, 29, altNames), oneIn(2), sequence(der(0xa4, encodeName("directory")))),
	)
}

func changeSignature(s *scenario) {
	c := s.any()
	c.issuer.key = pick(rsaKey, pick(p256Keys...), pick(otherKeys...), pick(otherKeys...))
	c.hash = pick(crypto.MD5, crypto.SHA1, crypto.SHA256, crypto.SHA384, crypto.SHA512)
	c.isPSS, c.omitsNull = oneIn(2), oneIn(3)
	if oneIn(8) {
		c.issuer = newCA(c.issuer.name, nil)
	}
}

func trustLeaf(s *scenario) {
	leaf := s.leaf()
	if oneIn(2) {
		leaf.issuer = leaf
	}
	s.trusted = []*certificate{pick(leaf, leaf, twin(leaf, leaf), s.ca())}
}

// crossSign lets a second root and a CA sign each other, so that there are two paths and a loop.
func crossSign(s *scenario) {
	ca, root := s.ca(), newCA("second root", nil)
	crossed := twin(ca, root)
	s.sent = append(s.sent, crossed, twin(root, ca))
	expired := pick(ca, crossed, root, s.ca())
	expired.notAfter = now.Add(-time.Second)
	s.trusted = pick(s.trusted, []*certificate{root}, append(slices.Clone(s.trusted), root))
}

func reorder(s *scenario) {
	rest := append(slices.Clone(s.sent[1:]), s.ca(), newCA(pick("root", "level 0", "stranger"), nil))
	random.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
	s.sent = append(s.sent[:1], rest[random.IntN(2):]...)
}

func changeHosts(s *scenario) {
	name := func() []byte {
		return pick(
			dns(pick("a.example.com", "A.EXAMPLE.com", "a.example.com.", "a_b.example.com", "10.0.0.1", "localhost", "")),
			dns(pick("*.example.com", "*.example.com", "*.com", "*", "a*.example.com", "*.*.com", "a.*.com", "*.example.com.")),
			ip(pick("10.0.0.1", "::ffff:10.0.0.1", "::1")),
		)
	}
	s.leaf().name = "a.example.com"
	s.leaf().set(altNames, oneIn(2), sequence(some(4, name)...))
	s.host = pick("a.example.com", "a.Example.com.", "a_b.example.com", "x.a.example.com", "example.com", "localhost", "10.0.0.1", "::ffff:10.0.0.1", "::1")
}

// addIssuers hides the path among CAs that all sign each other, which has factorial cost.
func addIssuers(s *scenario) {
	for i := range pick(2, 12, 13, 14, 25) {
		decoy := twin(s.path[1], s.path[1])
		decoy.set(altNames, false, sequence(dns(fmt.Sprint("decoy", i))))
		s.sent = slices.Insert(s.sent, pick(1, len(s.sent)), decoy)
	}
}

func damage(s *scenario) {
	pick(addExtension, constrainNames, constrainPolicies, changePurposes, changeSignature)(s)
	s.any().isDamaged = true
}
