#include <mimalloc.h>

/* A thread that frees a block of a page that it once filled takes that page back, by default without a limit. What other threads then free
   there waits for the owner's next allocations, so an idle shard kept the memory of everything that was freed in the background. */
__attribute__((constructor)) static void set_options(void) {
    mi_option_set_default(mi_option_page_max_reclaim, 16);
}
