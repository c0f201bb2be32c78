/* The runtime is linked at RUNTIME_START of src/sys/ffi.rs, far from the addresses that servers use. The gate comes
   first, so that its address is the same in all builds. */
ENTRY(_start)
SECTIONS
{
    . = 0x200000000000;
    .text : { KEEP(*(.gate)) *(.text .text.*) }
    . = ALIGN(0x1000);
    .rodata : { *(.rodata .rodata.*) }
    . = ALIGN(0x1000);
    .got : { *(.got .got.*) }
    .data : { *(.data .data.*) }
    .bss : { *(.bss .bss.*) }
    /DISCARD/ : { *(.eh_frame .eh_frame_hdr .gcc_except_table* .note.*) }
}
