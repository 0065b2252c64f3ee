// ci/rocksdb includes this in every file, so that a server built with GCC 12 also runs with the libstdc++ of GCC 11, as
// on the systems with glibc 2.34.
#include <cstdint>

// GCC 12 added a version of `std::condition_variable::wait` that permits `pthread_cancel`, which RocksDB does not use.
#if defined(__GLIBC__) && defined(__GLIBCXX__)
__asm__(".symver _ZNSt18condition_variable4waitERSt11unique_lockISt5mutexE,"
        "_ZNSt18condition_variable4waitERSt11unique_lockISt5mutexE@GLIBCXX_3.4.11");
#endif
