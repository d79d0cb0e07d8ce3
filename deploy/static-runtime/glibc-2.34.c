// The functions beyond glibc 2.34 that Debian 12's static libstdc++ and libgcc call.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <link.h>
#include <stdint.h>
#include <stdlib.h>
#include <unistd.h>

// For std::random_device.
uint32_t arc4random(void) {
    uint32_t value;
    if (getentropy(&value, sizeof value) != 0) abort();
    return value;
}

#if __GLIBC_PREREQ(2, 35)
struct search {
    uintptr_t address;
    struct dl_find_object *result;
};

static int visit(struct dl_phdr_info *object, size_t size, void *data) {
    (void)size;
    struct search *search = data;
    struct dl_find_object result = {0};
    int is_found = 0;
    for (int index = 0; index < object->dlpi_phnum; index++) {
        const ElfW(Phdr) *segment = &object->dlpi_phdr[index];
        uintptr_t start = object->dlpi_addr + segment->p_vaddr;
        if (segment->p_type == PT_LOAD && search->address - start < segment->p_memsz) is_found = 1;
        if (segment->p_type == DLFO_EH_SEGMENT_TYPE) result.dlfo_eh_frame = (void *)start;
    }
    if (is_found) *search->result = result;
    return is_found;
}

// For the unwinder of panics and exceptions, which on 64-bit machines reads only dlfo_eh_frame.
int _dl_find_object(void *address, struct dl_find_object *result) {
    struct search search = {(uintptr_t)address, result};
    return dl_iterate_phdr(visit, &search) ? 0 : -1;
}
#endif
