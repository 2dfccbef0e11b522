/* Preloaded into a member, this counts its allocations in the first eight bytes of the file $ALLOCATION_COUNT_FILE.

   The allocator is linked statically, so no symbol can be interposed. Instead, before `main` runs, the first bytes of Rust's three
   allocating functions become jumps to functions here, which count and then call mimalloc. That takes a build with symbols and
   without link-time optimisation, on x86-64. */

#define _GNU_SOURCE
#include <elf.h>
#include <err.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <unistd.h>

static _Atomic uint64_t *count;
static void *(*mi_malloc_aligned)(size_t, size_t);
static void *(*mi_zalloc_aligned)(size_t, size_t);
static void *(*mi_realloc_aligned)(void *, size_t, size_t);

static void *counted_alloc(size_t size, size_t align) {
    ++*count;
    return mi_malloc_aligned(size, align);
}

static void *counted_alloc_zeroed(size_t size, size_t align) {
    ++*count;
    return mi_zalloc_aligned(size, align);
}

static void *counted_realloc(void *block, size_t old_size, size_t align, size_t size) {
    (void)old_size;
    ++*count;
    return mi_realloc_aligned(block, size, align);
}

static void *map_file(const char *path, int is_writable) {
    int file = open(path, is_writable ? O_RDWR : O_RDONLY);
    if (file < 0) err(1, "cannot open %s", path);
    void *bytes = mmap(NULL, lseek(file, 0, SEEK_END), PROT_READ | (is_writable ? PROT_WRITE : 0), MAP_SHARED, file, 0);
    if (bytes == MAP_FAILED) err(1, "cannot map %s", path);
    close(file);
    return bytes;
}

/* The address of the program's function whose name ends in `suffix`. Rust's names begin with a hash of the compiler's version. */
static void *find(const char *program, const char *suffix) {
    const Elf64_Ehdr *header = (const void *)program;
    const Elf64_Shdr *sections = (const void *)(program + header->e_shoff);
    uintptr_t base = getauxval(AT_ENTRY) - header->e_entry;
    size_t suffix_length = strlen(suffix);
    for (const Elf64_Shdr *table = sections; table < sections + header->e_shnum; table++) {
        if (table->sh_type != SHT_SYMTAB) continue;
        const Elf64_Sym *symbols = (const void *)(program + table->sh_offset);
        const char *names = program + sections[table->sh_link].sh_offset;
        for (const Elf64_Sym *symbol = symbols; symbol < symbols + table->sh_size / sizeof *symbol; symbol++) {
            if (ELF64_ST_TYPE(symbol->st_info) != STT_FUNC) continue;
            const char *name = names + symbol->st_name;
            size_t length = strlen(name);
            if (length >= suffix_length && !strcmp(name + length - suffix_length, suffix)) return (void *)(base + symbol->st_value);
        }
    }
    errx(1, "cannot count allocations: the program has no function %s", suffix);
}

/* Functions start at multiples of 16 bytes, so the jump fits into the shortest. */
static void redirect(void *from, void *to) {
    unsigned char jump[12] = {0x48, 0xb8, [10] = 0xff, 0xe0}; /* movabs $to, %rax; jmp *%rax */
    memcpy(jump + 2, &to, sizeof to);
    size_t page_bytes = getpagesize();
    void *page = (void *)((uintptr_t)from & -page_bytes);
    if (mprotect(page, page_bytes, PROT_READ | PROT_WRITE)) err(1, "cannot make the program writable");
    memcpy(from, jump, sizeof jump);
    if (mprotect(page, page_bytes, PROT_READ | PROT_EXEC)) err(1, "cannot make the program executable again");
}

__attribute__((constructor)) static void start(void) {
    const char *path = getenv("ALLOCATION_COUNT_FILE");
    if (!path) errx(1, "ALLOCATION_COUNT_FILE is not set");
    count = map_file(path, 1);
    const char *program = map_file("/proc/self/exe", 0);
    mi_malloc_aligned = find(program, "mi_malloc_aligned");
    mi_zalloc_aligned = find(program, "mi_zalloc_aligned");
    mi_realloc_aligned = find(program, "mi_realloc_aligned");
    redirect(find(program, "__rust_alloc"), counted_alloc);
    redirect(find(program, "__rust_alloc_zeroed"), counted_alloc_zeroed);
    redirect(find(program, "__rust_realloc"), counted_realloc);
}
