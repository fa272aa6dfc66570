package topics

import (
	"bytes"
	"errors"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kerr"
)

// The compression codecs of a batch. Apply uses no codec (invariant 4).
const (
	uncompressed = iota
	gzipped
	snappy
	lz4Frame
	zstandard
)

// maxPlainBytes bounds the records of a batch after decompression.
const maxPlainBytes = 16 << 20

var errBomb = Refuse(kerr.MessageTooLarge, "the records of a batch have more than %d MiB after decompression", maxPlainBytes>>20)

// Few batches are decompressed at a time, so memory does not grow with the number of clients.
var (
	decompressing = make(chan struct{}, 4)
	plainBuffers  = sync.Pool{New: func() any { return new([maxPlainBytes + 1]byte) }}
	zstdDecoder   = sync.OnceValues(func() (*zstd.Decoder, error) {
		return zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true))
	})
	zstdEncoder = sync.OnceValues(func() (*zstd.Encoder, error) {
		return zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedBetterCompression))
	})
	bestZstdEncoder = sync.OnceValues(func() (*zstd.Encoder, error) {
		return zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	})
)

// decompress returns the plain records of a batch, valid until release. After an error, len(plain)
// measures the work done.
func decompress(compression byte, packed []byte) (plain []byte, release func(), err error) {
	if compression == uncompressed || len(packed) == 0 {
		return packed, func() {}, nil
	}
	decompressing <- struct{}{}
	buffer := plainBuffers.Get().(*[maxPlainBytes + 1]byte)
	release = func() { plainBuffers.Put(buffer); <-decompressing }
	switch compression {
	case gzipped:
		var r io.Reader
		if r, err = gzip.NewReader(bytes.NewReader(packed)); err == nil {
			plain, err = readInto(buffer[:], r)
		}
	case snappy:
		plain, err = xerial.DecodeCapped(buffer[:0], packed)
	case lz4Frame:
		plain, err = readInto(buffer[:], lz4.NewReader(bytes.NewReader(packed)))
	default:
		var d *zstd.Decoder
		if d, err = zstdDecoder(); err == nil {
			plain, err = d.DecodeAll(packed, buffer[:0])
		}
	}
	switch {
	case len(plain) > maxPlainBytes || errors.Is(err, xerial.ErrDstTooSmall) || errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return buffer[:], release, errBomb
	case err != nil:
		return buffer[:], release, Refuse(kerr.InvalidRecord, "the records of the batch cannot be decompressed: %v", err)
	}
	return plain, release, nil
}

// readInto reads until EOF or a full buffer. Unlike io.ReadFull, a short input is not an error.
func readInto(buffer []byte, r io.Reader) (_ []byte, err error) {
	size := 0
	for n := 0; size < len(buffer) && err == nil; size += n {
		n, err = r.Read(buffer[size:])
	}
	if err == io.EOF {
		err = nil
	}
	return buffer[:size], err
}

// compress appends records to dst. With utmost, it takes more time and memory to match any producer.
func compress(dst []byte, compression byte, plain []byte, utmost bool) ([]byte, error) {
	out := bytes.NewBuffer(dst)
	var w io.WriteCloser
	switch compression {
	case uncompressed:
		return append(dst, plain...), nil
	case gzipped:
		w, _ = gzip.NewWriterLevel(out, gzip.BestCompression) // the level is valid
	case snappy:
		return append(dst, s2.EncodeSnappyBetter(nil, plain)...), nil
	case lz4Frame:
		frame, block, level := lz4.NewWriter(out), lz4.Block64Kb, lz4.Fast
		if utmost {
			block, level = lz4.Block4Mb, lz4.Level1
		}
		if err := frame.Apply(lz4.BlockSizeOption(block), lz4.CompressionLevelOption(level), lz4.ChecksumOption(false)); err != nil {
			return nil, err
		}
		w = frame
	default:
		e, err := zstdEncoder()
		if utmost {
			e, err = bestZstdEncoder()
		}
		if err != nil {
			return nil, err
		}
		return e.EncodeAll(plain, dst), nil
	}
	_, err := w.Write(plain)
	err = errors.Join(err, w.Close())
	return out.Bytes(), err
}
