// Linked into every static program, by hack/static.args.
//
// A static glibc still loads the modules that /etc/nsswitch.conf names, such as myhostname, and with them the machine's own glibc.
// Another version of that kills the program with SIGFPE. So names are resolved as kubectl resolves them: by /etc/hosts and DNS,
// which glibc has built in since 2.34.
#include <nss.h>

__attribute__((constructor)) static void load_no_nss_modules(void) {
    __nss_configure_lookup("hosts", "files dns");
    // The home directory, if HOME is not set.
    __nss_configure_lookup("passwd", "files");
}
