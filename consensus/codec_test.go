package consensus_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var testEntry = consensus.Entry{
	LSN: 0x0102030405060708, Epoch: 9, UnixMilli: 1_700_000_000_123, More: true,
	Record: consensus.Record{App: "ledger-1", ID: consensus.RecordID{Session: 0xaabbccddeeff0011, Seq: 7}, NotAfter: 0x1112, Recovery: 0x13, Payload: []byte("payload")},
	Digest: consensus.Digest{1, 2, 3},
}

// signedEntry is testEntry with an author.
var signedEntry = func() consensus.Entry {
	e := testEntry
	e.Record.Author, e.Record.Signature = 0x14, bytes.Repeat([]byte{0x5a}, 64)
	return e
}()

// TestFormats holds the encodings against the drawings in doc.go, byte by byte.
func TestFormats(t *testing.T) {
	const header = "04" + "08" + "6c65646765722d31" + "aabbccddeeff0011" + "0000000000000007" + "0000000000001112" + "0000000000000013"
	const record = header + "00" + "7061796c6f6164"
	require.Equal(t, record, hex.EncodeToString(consensus.AppendRecord(nil, testEntry.Record)))
	require.Equal(t, len(record)/2, testEntry.Record.Size())
	signed := signedEntry.Record
	signature := strings.Repeat("5a", 64)
	require.Equal(t, header+"01"+"0000000000000014"+signature+"7061796c6f6164", hex.EncodeToString(consensus.AppendRecord(nil, signed)))
	signed.Origin = []byte(strings.Repeat("o", 32))
	origin := strings.Repeat("6f", 32)
	require.Equal(t, header+"03"+"0000000000000014"+signature+origin+"7061796c6f6164", hex.EncodeToString(consensus.AppendRecord(nil, signed)))
	require.Equal(t, len(record)/2+8+64+32, signed.Size())
	signed.Author, signed.Signature = 0, nil
	require.Equal(t, header+"02"+origin+"7061796c6f6164", hex.EncodeToString(consensus.AppendRecord(nil, signed)))
	const entry = "04" + "0102030405060708" + "0000000000000009" + "0000018bcfe5687b" + "01" +
		"0102030000000000000000000000000000000000000000000000000000000000" + record
	require.Equal(t, entry, hex.EncodeToString(consensus.AppendEntry(nil, testEntry)))
}

// TestNextDigest computes a digest the slow way.
func TestNextDigest(t *testing.T) {
	signed := append([]byte{1, 0, 0, 0, 0, 0, 0, 0, 0x14}, signedEntry.Record.Signature...)
	testDigest(t, testEntry, []byte{0})
	testDigest(t, signedEntry, signed)
}

func testDigest(t *testing.T, testEntry consensus.Entry, author []byte) {
	prev := consensus.Digest{0xee}
	var b bytes.Buffer
	b.WriteString("ledgerd/entry/5\x00")
	b.Write(prev[:])
	for _, v := range []uint64{uint64(testEntry.LSN), uint64(testEntry.Epoch), testEntry.UnixMilli} {
		require.NoError(t, binary.Write(&b, binary.BigEndian, v))
	}
	b.WriteByte(1)
	b.WriteByte(8)
	b.WriteString("ledger-1")
	require.NoError(t, binary.Write(&b, binary.BigEndian, testEntry.Record.ID))
	require.NoError(t, binary.Write(&b, binary.BigEndian, uint64(0x1112)))
	require.NoError(t, binary.Write(&b, binary.BigEndian, uint64(0x13)))
	b.Write(author)
	payload := sha256.Sum256([]byte("payload"))
	b.Write(payload[:])
	require.Equal(t, consensus.Digest(sha256.Sum256(b.Bytes())), consensus.NextDigest(prev, testEntry))
}

// TestNextDigestInjective moves every field, and every border between two of them.
func TestNextDigestInjective(t *testing.T) {
	changes := map[string]func(prev *consensus.Digest, e *consensus.Entry){
		"nothing":         func(*consensus.Digest, *consensus.Entry) {},
		"previous digest": func(prev *consensus.Digest, _ *consensus.Entry) { prev[31] ^= 1 },
		"lsn":             func(_ *consensus.Digest, e *consensus.Entry) { e.LSN++ },
		"epoch":           func(_ *consensus.Digest, e *consensus.Entry) { e.Epoch++ },
		"time":            func(_ *consensus.Digest, e *consensus.Entry) { e.UnixMilli++ },
		"end of a group":  func(_ *consensus.Digest, e *consensus.Entry) { e.More = false },
		"app":             func(_ *consensus.Digest, e *consensus.Entry) { e.Record.App = "ledger-2" },
		"shorter app":     func(_ *consensus.Digest, e *consensus.Entry) { e.Record.App = "ledger-" },
		"session":         func(_ *consensus.Digest, e *consensus.Entry) { e.Record.ID.Session++ },
		"sequence":        func(_ *consensus.Digest, e *consensus.Entry) { e.Record.ID.Seq++ },
		"not after":       func(_ *consensus.Digest, e *consensus.Entry) { e.Record.NotAfter++ },
		"recovery":        func(_ *consensus.Digest, e *consensus.Entry) { e.Record.Recovery++ },
		"forwarded":       func(_ *consensus.Digest, e *consensus.Entry) { e.Record.Origin = make([]byte, 32) },
		"author":          func(_ *consensus.Digest, e *consensus.Entry) { e.Record = signedEntry.Record },
		"other author":    func(_ *consensus.Digest, e *consensus.Entry) { e.Record = signedEntry.Record; e.Record.Author++ },
		"signature": func(_ *consensus.Digest, e *consensus.Entry) {
			e.Record = signedEntry.Record
			e.Record.Signature = bytes.Repeat([]byte{0x5b}, 64)
		},
		"payload":        func(_ *consensus.Digest, e *consensus.Entry) { e.Record.Payload = []byte("Payload") },
		"longer payload": func(_ *consensus.Digest, e *consensus.Entry) { e.Record.Payload = []byte("payload\x00") },
		"no payload":     func(_ *consensus.Digest, e *consensus.Entry) { e.Record.Payload = nil },
	}
	seen := map[consensus.Digest]string{}
	for name, change := range changes {
		prev, e := consensus.Digest{5}, testEntry
		change(&prev, &e)
		d := consensus.NextDigest(prev, e)
		require.Empty(t, seen[d], "%s has the digest of %s", name, seen[d])
		seen[d] = name
	}
	stored := testEntry
	stored.Digest = consensus.Digest{7}
	require.Equal(t, consensus.NextDigest(consensus.Digest{}, testEntry), consensus.NextDigest(consensus.Digest{}, stored), "the stored digest is not part of what is hashed")
}

func TestDecodeRecordRefuses(t *testing.T) {
	good := consensus.AppendRecord(nil, testEntry.Record)
	for name, c := range map[string]struct {
		b    []byte
		want error
	}{
		"empty":       {nil, consensus.ErrInvalid},
		"cut off":     {good[:consensus.RecordHeaderBytes], consensus.ErrInvalid},
		"version":     {append([]byte{2}, good[1:]...), consensus.ErrInvalid},
		"app of 0":    {append([]byte{consensus.RecordVersion, 0}, make([]byte, 40)...), consensus.ErrInvalid},
		"app of 200":  {append([]byte{consensus.RecordVersion, 200}, make([]byte, 40)...), consensus.ErrInvalid},
		"bad app":     {bytes.Replace(good, []byte("ledger"), []byte("Ledger"), 1), consensus.ErrInvalid},
		"recovery":    {consensus.AppendRecord(nil, consensus.Record{App: "a", ID: consensus.RecordID{1, 1}, Recovery: 1}), consensus.ErrInvalid},
		"flags":       {setByte(good, len(good)-8, 4), consensus.ErrInvalid},
		"author 0":    {append(setByte(good, len(good)-8, 1)[:len(good)-7], make([]byte, 100)...), consensus.ErrInvalid},
		"no limit":    {consensus.AppendRecord(nil, consensus.Record{App: "a", ID: consensus.RecordID{1, 1}, Origin: make([]byte, 32)}), consensus.ErrInvalid},
		"cut author":  {consensus.AppendRecord(nil, signedEntry.Record)[:60], consensus.ErrInvalid},
		"no id":       {consensus.AppendRecord(nil, consensus.Record{App: "a"}), consensus.ErrInvalid},
		"one too far": {consensus.AppendRecord(nil, consensus.Record{App: "a", ID: consensus.RecordID{1, 1}, Payload: make([]byte, consensus.MaxRecordBytes-35)}), consensus.ErrTooLarge},
	} {
		_, err := consensus.DecodeRecord(c.b)
		require.ErrorIs(t, err, c.want, name)
	}
	_, err := consensus.DecodeRecord(consensus.AppendRecord(nil, consensus.Record{App: "a", ID: consensus.RecordID{1, 1}, Payload: make([]byte, consensus.MaxRecordBytes-36)}))
	require.NoError(t, err, "exactly as large as allowed")
}

// setByte returns a copy of b with another byte.
func setByte(b []byte, at int, v byte) []byte {
	b = bytes.Clone(b)
	b[at] = v
	return b
}

func FuzzDecodeRecord(f *testing.F) {
	f.Add(consensus.AppendRecord(nil, testEntry.Record))
	f.Add(consensus.AppendRecord(nil, signedEntry.Record))
	f.Add([]byte{consensus.RecordVersion, 1, 'a'})
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := consensus.DecodeRecord(b)
		if err != nil {
			return
		}
		require.NoError(t, r.Validate())
		require.Equal(t, b, consensus.AppendRecord(nil, r), "two encodings of one record")
		require.Equal(t, len(b), r.Size())
	})
}

func FuzzDecodeEntry(f *testing.F) {
	f.Add(consensus.AppendEntry(nil, testEntry))
	f.Add(consensus.AppendEntry(nil, signedEntry))
	f.Fuzz(func(t *testing.T, b []byte) {
		if e, err := consensus.DecodeEntry(b); err == nil {
			require.Equal(t, b, consensus.AppendEntry(nil, e), "two encodings of one entry")
		}
	})
}

func FuzzDecodeSeal(f *testing.F) {
	c := fixture.New()
	f.Add(c.Seal(2).Encode())
	f.Add(consensus.Seal{Request: consensus.Request{Spec: consensus.Spec{Engine: "x"}}}.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := consensus.DecodeSeal(b); err == nil {
			require.Equal(t, b, s.Encode(), "two encodings of one Seal")
			require.NoError(t, s.Request.Spec.Validate())
		}
	})
}

func FuzzDecodeSegment(f *testing.F) {
	f.Add(fixture.New().Segment().Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := consensus.DecodeSegment(b); err == nil {
			require.Equal(t, b, s.Encode(), "two encodings of one segment")
		}
	})
}

func errorOf[T any](_ T, err error) error { return err }

// TestOtherVersion: each format refuses another version, whatever follows it, and names both.
func TestOtherVersion(t *testing.T) {
	other := []byte{99, 1, 2, 3}
	for name, tt := range map[string]struct {
		own int
		err error
	}{
		"segment":  {consensus.SegmentVersion + 1, errorOf(consensus.DecodeSegment(other))}, // with organisations
		"request":  {consensus.RequestVersion + 1, errorOf(consensus.DecodeRequest(other))},
		"recovery": {consensus.RecoveryVersion + 1, errorOf(consensus.DecodeRecovery(other))},
		"prepare":  {consensus.PrepareVersion, errorOf(consensus.DecodePrepare(other))},
	} {
		require.ErrorIs(t, tt.err, consensus.ErrVersion, name)
		require.NotErrorIs(t, tt.err, consensus.ErrCorrupt, name)
		require.ErrorContains(t, tt.err, fmt.Sprintf("has version 99, and this program has version %d", tt.own), name)
	}
}
