// Replaces RocksDB's util/crc32c.cc. On x86-64, RocksDB chooses its CRC32C code at compile time, and with -msse4.2 the
// binary would crash on processors without that extension, such as QEMU's default. This file chooses at run time.

#include "util/crc32c.h"

#ifndef __x86_64__
#include "util/crc32c.cc"
#else
#define Extend ExtendPortable
#include "util/crc32c.cc"
#undef Extend

namespace ROCKSDB_NAMESPACE::crc32c {

__attribute__((target("sse4.2"))) static uint32_t ExtendSse42(uint32_t crc, const char* data, size_t size) {
  uint64_t state = ~crc;
  for (; size >= 8; data += 8, size -= 8) state = __builtin_ia32_crc32di(state, DecodeFixed64(data));
  for (; size > 0; data++, size--) state = __builtin_ia32_crc32qi(state, *data);
  return ~state;
}

uint32_t Extend(uint32_t crc, const char* data, size_t size) {
  return __builtin_cpu_supports("sse4.2") ? ExtendSse42(crc, data, size) : ExtendPortable(crc, data, size);
}

}  // namespace ROCKSDB_NAMESPACE::crc32c
#endif
