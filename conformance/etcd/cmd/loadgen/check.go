package main

// What every answer is held against. Values carry who they are, so that a value that belongs to
// another key, another version or nobody at all is noticed wherever it turns up.

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	stampBytes   = 24 // time sent, object and version, 8 bytes each
	fillerShifts = 4096
)

// value makes the value of a version of object i, stamped with the time it is sent.
func (l *load) value(i int, version int64, sent time.Time) []byte {
	value := make([]byte, stampBytes, l.opts.valueBytes)
	binary.BigEndian.PutUint64(value, uint64(sent.Sub(l.epoch)))
	binary.BigEndian.PutUint64(value[8:], uint64(i))
	binary.BigEndian.PutUint64(value[16:], uint64(version))
	return append(value, l.fillerOf(i, version)...)
}

// sentAt is the time in a value of this process.
func (l *load) sentAt(value []byte) time.Time {
	return l.epoch.Add(time.Duration(binary.BigEndian.Uint64(value)))
}

func (l *load) fillerOf(i int, version int64) []byte {
	shift := (i*7 + int(version)*13) % fillerShifts
	return l.filler[shift : shift+l.opts.valueBytes-stampBytes]
}

// writtenVersion is the version in a value.
func writtenVersion(kv *mvccpb.KeyValue) int64 {
	return int64(binary.BigEndian.Uint64(kv.Value[16:]))
}

// versionOf is the version that the server tells, if it tells any.
func (l *load) versionOf(kv *mvccpb.KeyValue) int64 {
	if l.opts.noVersions {
		return writtenVersion(kv)
	}
	return kv.Version
}

// checkValue fails unless kv holds what was written as object i at the version kv claims.
func (l *load) checkValue(i int, kv *mvccpb.KeyValue) error {
	if string(kv.Key) != l.key(i) {
		return fmt.Errorf("key %q where %q belongs", kv.Key, l.key(i))
	}
	if len(kv.Value) != l.opts.valueBytes {
		return fmt.Errorf("%s: value of %d bytes, want %d", kv.Key, len(kv.Value), l.opts.valueBytes)
	}
	index := binary.BigEndian.Uint64(kv.Value[8:])
	version := writtenVersion(kv)
	if index != uint64(i) || version != l.versionOf(kv) {
		return fmt.Errorf("%s at version %d holds the value of object %d, version %d", kv.Key, kv.Version, index, version)
	}
	if !bytes.Equal(kv.Value[stampBytes:], l.fillerOf(i, version)) {
		return fmt.Errorf("%s: value damaged", kv.Key)
	}
	return nil
}

// checkCurrent fails unless kv is object i as the last write left it.
func (l *load) checkCurrent(i int, kv *mvccpb.KeyValue) error {
	if kv == nil {
		return fmt.Errorf("%s is missing", l.key(i))
	}
	if err := l.checkValue(i, kv); err != nil {
		return err
	}
	got := object{created: kv.CreateRevision, revision: kv.ModRevision, version: l.versionOf(kv)}
	if got != l.objects[i] {
		return fmt.Errorf("%s is at %+v, want %+v", kv.Key, got, l.objects[i])
	}
	return nil
}

// checkKey fails unless kv is the key of object i, with its revisions and version but no value.
func (l *load) checkKey(i int, kv *mvccpb.KeyValue) error {
	got := object{created: kv.CreateRevision, revision: kv.ModRevision, version: kv.Version}
	if string(kv.Key) != l.key(i) || got != l.objects[i] || len(kv.Value) > 0 {
		return fmt.Errorf("%s at %+v with %d bytes, want %s at %+v with none", kv.Key, got, len(kv.Value), l.key(i), l.objects[i])
	}
	return nil
}

// checkList fails unless kvs are all objects, in key order, as the last writes left them.
func (l *load) checkList(kvs []*mvccpb.KeyValue, count, revision int64) error {
	return l.checkAll(kvs, count, revision, l.checkCurrent)
}

// checkAll fails unless kvs has one entry for each object, at the last revision, and each passes check.
func (l *load) checkAll(kvs []*mvccpb.KeyValue, count, revision int64, check func(int, *mvccpb.KeyValue) error) error {
	if len(kvs) != l.opts.objects || count != int64(l.opts.objects) {
		return fmt.Errorf("%d objects and a count of %d, want %d", len(kvs), count, l.opts.objects)
	}
	if want := l.start + l.writes.Load(); revision != want {
		return fmt.Errorf("listed at revision %d, want %d", revision, want)
	}
	for i, kv := range kvs {
		if err := check(i, kv); err != nil {
			return err
		}
	}
	return nil
}

// wrote takes note of an acknowledged write, whose revision must be above all seen before.
func (w *worker) wrote(revision int64) error {
	if revision <= w.seen {
		return fmt.Errorf("written at revision %d, after %d was answered", revision, w.seen)
	}
	w.seen = revision
	w.writes.Add(1)
	return nil
}

// read takes note of the revision of a linearizable read.
func (w *worker) read(revision int64) error {
	if revision < w.seen {
		return fmt.Errorf("read at revision %d, after %d was answered", revision, w.seen)
	}
	w.seen = revision
	return nil
}

// checkDense fails unless the store has moved by one revision for each write.
// kine, which tells no versions, may also skip revisions: on PostgreSQL it does so under load.
func (l *load) checkDense(ctx context.Context) error {
	answer, err := l.clients[0].KV.Get(ctx, l.opts.prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	got, want := answer.Header.Revision, l.start+l.writes.Load()
	if got < want || got > want && !l.opts.noVersions {
		return fmt.Errorf("store at revision %d, want %d", got, want)
	}
	return nil
}
