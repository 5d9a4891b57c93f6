//! The step-by-step pages do what they say.

use system::pages::follow;
use system::uefi;

#[test]
fn the_tutorial_does_what_it_says() {
    // The image that is built here takes the place of the download.
    let download = format!(
        r#"curl() {{ ln -s {:?} "${{2##*/}}"; }}"#,
        uefi::cloud_image()
    );
    follow("tutorial", "docs/tutorial.md", &download);
}

#[test]
fn a_guest_is_built_from_a_kernel_as_the_guide_says() {
    follow("kernel-guest", "docs/how-to/kernel-guest.md", "");
}
